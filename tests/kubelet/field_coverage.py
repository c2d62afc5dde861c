"""Checks that every field of a pod's spec is set by some scenario, or has a reason why it is not."""

import csv
import pathlib
from collections.abc import Iterator
from typing import Any

from harness import Json

FIELDS = pathlib.Path(__file__).resolve().parents[2] / "src/model/objects/fields.tsv"
CORE = "k8s.io.api.core.v1."
# Ephemeral containers repeat the fields of containers, and a claim's spec is the subject of the tests of volumes.
NOT_ENTERED = ("EphemeralContainer", "PersistentVolumeClaimSpec")

# Fields that cannot be compared on one machine with Kubernetes 1.34, by reason.
NOT_TRIED = {
    "newer than 1.34, or behind a feature gate that is off there": """
        ConfigMapVolumeSource.defaultUser Container.restartPolicyRules DownwardAPIVolumeFile.user
        DownwardAPIVolumeSource.defaultUser EmptyDirVolumeSource.mode EnvVarSource.fileKeyRef GRPCAction.mode
        HTTPGetAction.protocol KeyToPath.user Lifecycle.stopSignal PodSpec.evictionResponders PodSpec.hostnameOverride
        PodSpec.schedulingGroup ProjectedVolumeSource.defaultUser SecretVolumeSource.defaultUser
        ServiceAccountTokenProjection.user VolumeMount.bindMountOptions VolumeProjection.clusterTrustBundle
        VolumeProjection.podCertificate VolumeSource.image""",
    "needs AppArmor, SELinux or Windows": """
        AppArmorProfile.localhostProfile PodSecurityContext.seLinuxChangePolicy PodSecurityContext.seLinuxOptions
        PodSecurityContext.windowsOptions SecurityContext.seLinuxOptions SecurityContext.windowsOptions""",
    "needs a file in the node's own folder": "SeccompProfile.localhostProfile",
    "needs cgroup v2": "PodSpec.resources",
    "needs a driver, a block device or a storage server": """
        Container.volumeDevices PodSpec.resourceClaims ResourceRequirements.claims VolumeSource.csi VolumeSource.fc
        VolumeSource.flexVolume VolumeSource.iscsi VolumeSource.nfs""",
    "removed from the kubelet, or passed to a cloud's driver": """
        LifecycleHandler.tcpSocket VolumeSource.awsElasticBlockStore VolumeSource.azureDisk VolumeSource.azureFile
        VolumeSource.cephfs VolumeSource.cinder VolumeSource.flocker VolumeSource.gcePersistentDisk VolumeSource.gitRepo
        VolumeSource.glusterfs VolumeSource.photonPersistentDisk VolumeSource.portworxVolume VolumeSource.quobyte
        VolumeSource.rbd VolumeSource.scaleIO VolumeSource.storageos VolumeSource.vsphereVolume""",
}


def untried_fields(specs: list[Json]) -> list[str]:
    """The fields, as `Message.field`, that no spec sets and NOT_TRIED does not name."""
    messages: dict[str, list[dict[str, str]]] = {}
    with FIELDS.open() as table:
        for row in csv.DictReader(table, delimiter="\t"):
            messages.setdefault(row["message"], []).append(row)

    def walk(message: str, value: Any) -> Iterator[tuple[str, bool]]:
        """Each field of the messages that the value contains, and whether it is set there."""
        name = message.removeprefix(CORE)
        if not message.startswith(CORE) or name in NOT_ENTERED:
            return
        for each in value if isinstance(value, list) else [value]:
            for row in messages[message]:
                key = row["json"]
                if key:
                    yield f"{name}.{key}", key in each
                if not key or each.get(key):
                    yield from walk(row["type"], each[key] if key else each)

    fields = set(walk(f"{CORE}PodSpec", specs))
    excused = {name for names in NOT_TRIED.values() for name in names.split()}
    return sorted({name for name, _ in fields} - {name for name, is_set in fields if is_set} - excused)
