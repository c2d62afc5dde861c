"""Random storage classes, volumes and claims.

Pods never share a ReadWriteOnce claim: Barque keeps such pods on one node, where Kubernetes schedules them anywhere and
fails to attach the volume.
"""

from api import Json
from scheduler.dice import HOST, NODE_LABELS, ZONE, Dice, manifest

GROUP = "storage.k8s.io/v1"


class Storage:
    def __init__(self, dice: Dice) -> None:
        self.objects: list[Json] = []
        self._dice = dice
        self._driver = f"{dice.prefix}.example.com"
        self._shared: dict[str, list[str]] = {namespace: [] for namespace in dice.namespaces}
        if dice.uses("bound volumes", 0.4) or dice.uses("unbound volumes", 0.3):
            for node in dice.subset(dice.nodes):
                driver = {"name": self._driver, "nodeID": node, "allocatable": {"count": dice.pick(1, 1, 2)}}
                self.objects.append(manifest(GROUP, "CSINode", node, spec={"drivers": [driver]}))
        self._classes = [self._class() for _ in range(dice.pick(1, 1, 2))] if "unbound volumes" in dice.features else []

    def volumes_of_pod(self, namespace: str) -> list[Json]:
        dice, claims = self._dice, []
        if dice.requires("bound volumes"):
            shared = self._shared[namespace]
            claims.append(dice.choice(shared) if shared and dice.chance(0.5) else self._bound_claim(namespace))
        if dice.requires("unbound volumes"):
            claims += [self._unbound_claim(namespace, size) for size in dice.subset(["1Gi", "3Gi", "6Gi"])]
        if claims and dice.chance(0.02):
            claims.append("absent")
        return [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]

    def _name(self) -> str:
        return f"{self._dice.prefix}-v{len(self.objects)}"

    def _class(self) -> str:
        dice, name = self._dice, self._name()
        is_static = dice.chance(0.5)
        zones = [{"matchLabelExpressions": [{"key": ZONE, "values": dice.subset(NODE_LABELS[ZONE])}]}]
        fields = dice.some(0.4, {"allowedTopologies": [zones]})
        fields["provisioner"] = "kubernetes.io/no-provisioner" if is_static else self._driver
        fields["volumeBindingMode"] = "Immediate" if dice.chance(0.05) else "WaitForFirstConsumer"
        self.objects.append(manifest(GROUP, "StorageClass", name, **fields))
        # Sizes differ, because Kubernetes chooses at random among volumes of one size.
        for size in dice.sample(range(2, 14), 4 if is_static else dice.pick(0, 0, 2)):
            modes = dice.pick(["ReadWriteOnce"], ["ReadWriteOnce", "ReadOnlyMany"])
            spec = dice.some(0.07, {"volumeMode": ["Block"], "claimRef": [{"namespace": "other", "name": "other"}]})
            spec |= {"storageClassName": name, "capacity": {"storage": f"{size}Gi"}, "accessModes": modes}
            self._volume(dice.some(0.6, {"disk": ["ssd"]}), spec, "Available")
        if not is_static and dice.chance(0.5):
            self._capacities(name)
        return name

    def _capacities(self, storage_class: str) -> None:
        dice = self._dice
        driver = manifest(GROUP, "CSIDriver", self._driver, spec={"storageCapacity": True})
        if driver not in self.objects:
            self.objects.append(driver)
        for pool in NODE_LABELS["pool"]:
            fields = dice.some(0.3, {"maximumVolumeSize": ["4Gi"]}) | {"capacity": dice.pick("5Gi", "8Gi", "50Gi")}
            fields |= {"storageClassName": storage_class, "nodeTopology": {"matchLabels": {"pool": pool}}}
            metadata = {"namespace": dice.namespaces[0]}
            self.objects.append(manifest(GROUP, "CSIStorageCapacity", self._name(), metadata, **fields))

    def _volume(self, labels: Json, spec: Json, phase: str) -> None:
        dice, name = self._dice, self._name()
        spec["csi"] = {"driver": self._driver, "volumeHandle": name}
        if dice.chance(0.6):
            key, values = dice.pick((HOST, dice.nodes), (ZONE, NODE_LABELS[ZONE]))
            term = {"matchExpressions": [{"key": key, "operator": "In", "values": dice.subset(values)}]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
        volume = manifest("v1", "PersistentVolume", name, {"labels": labels}, spec=spec, status={"phase": phase})
        self.objects.append(volume)

    def _bound_claim(self, namespace: str) -> str:
        dice, name = self._dice, self._name()
        modes, size = [dice.pick("ReadWriteOnce", "ReadWriteMany", "ReadWriteOncePod")], {"storage": "1Gi"}
        labels = dice.some(0.2, {ZONE: ["a", "b__c"], "failure-domain.beta.kubernetes.io/zone": ["a__b"]})
        reference = {"namespace": namespace, "name": name}
        self._volume(labels, {"accessModes": modes, "capacity": size, "claimRef": reference}, "Bound")
        metadata = {"namespace": namespace, "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
        spec = {"accessModes": modes, "resources": {"requests": size}, "volumeName": name}
        claim = manifest("v1", "PersistentVolumeClaim", name, metadata, spec=spec, status={"phase": "Bound"})
        self.objects.append(claim)
        if modes != ["ReadWriteOnce"]:
            self._shared[namespace].append(name)
        return name

    def _unbound_claim(self, namespace: str, size: str) -> str:
        dice, name = self._dice, self._name()
        spec = dice.some(0.15, {"selector": [{"matchLabels": {"disk": "ssd"}}]})
        spec["accessModes"] = ["ReadOnlyMany" if dice.chance(0.1) else "ReadWriteOnce"]
        spec |= {"resources": {"requests": {"storage": size}}, "storageClassName": dice.choice(self._classes)}
        self.objects.append(manifest("v1", "PersistentVolumeClaim", name, {"namespace": namespace}, spec=spec))
        return name
