"""Pods start without a registry, on machines whose engines use different image stores."""

import json

from harness import s3
from harness.cluster import Cluster, is_ready, join_command
from harness.lab import Lab
from harness.process import until
from harness.registry import PASSWORD, USER, Registry
from harness.site import on_each
from harness.workshop import (
    Workshop,
    await_holders,
    await_page,
    build,
    deployment,
    fresh_nodes,
    listed,
)


def test_an_imported_application_survives_the_loss_of_a_node_and_of_the_site(lab: Lab) -> None:
    shop = Workshop(lab)
    cluster = shop.cluster
    shop.build("app:1", "first", megabytes=5)
    shop.import_image("app:1")
    assert len(listed(cluster, "app:1")["nodes"]) == 2, "the command ended before two nodes had the image"
    cluster.apply(deployment("app", "app:1"))
    [dead] = await_page(cluster, "app", "first")

    dead.power_cut()
    await_page(cluster, "app", "first")
    await_holders(cluster, "app:1")
    shop.bring_back(dead)

    cluster.apply(deployment("everywhere", "app:1", replicas=3, imagePullPolicy="Always"))
    await_page(cluster, "everywhere", "first", replicas=3)
    shop.build("app:1", "second", megabytes=5)
    said = shop.workstation.run("docker save app:1 | gzip | barque image import -").output
    assert "rollout restart" in said, said
    cluster.kubectl("rollout restart deployment")
    assert len(set(await_page(cluster, "everywhere", "second", replicas=3))) == 3

    with s3.server(lab.site.network) as url:
        cluster.admin.write("/root/s3.env", s3.CREDENTIALS)
        store = f"s3://backups/site --endpoint {url} --credentials /root/s3.env"
        cluster.admin.run(f"barque backup enable {store} --recovery-file /root/recovery.json; barque backup now")
        recovery = cluster.admin.out("cat /root/recovery.json")
        on_each([*cluster.nodes, shop.workstation], lab.site.discard)

        new = fresh_nodes(lab, ("containerd", "classic", "classic"))
        new[0].write("/root/recovery.json", recovery, "600")
        restored = new[0].run("barque init --restore /root/recovery.json")
        assert "image" in restored.output, restored.output
        for machine in new[1:]:
            machine.run(join_command(restored.stdout))
        cluster = Cluster(new, new)
        await_page(cluster, "app", "second")
        await_page(cluster, "everywhere", "second", replicas=3)
        await_holders(cluster, "app:1")


def test_pulled_images_reach_other_nodes_while_the_registry_is_off(lab: Lab) -> None:
    shop = Workshop(lab)
    cluster = shop.cluster
    registry = Registry(shop.workstation)
    tagged = f"{registry.open}/tagged:1"
    private = f"{registry.private}/private:1"
    for name in "tagged", "pinned", "platforms":
        shop.build(f"{registry.open}/{name}:1", name)
    shop.build(private, "private")
    foreign = f"{registry.open}/platforms:arm"
    shop.workstation.run(f"tar -c -C /etc hostname | docker import --platform linux/arm64 - {foreign}")
    for image in tagged, private, foreign, f"{registry.open}/platforms:1":
        registry.push(image)
    images = {
        "tagged": tagged,
        "pinned": registry.push(f"{registry.open}/pinned:1"),
        "platforms": registry.push_index(f"{registry.open}/platforms:all", [f"{registry.open}/platforms:1", foreign]),
        "private": private,
    }
    login = f"--docker-server={registry.private} --docker-username={USER} --docker-password={PASSWORD}"
    cluster.kubectl(f"create secret docker-registry login {login}")
    # The first node has the classic store, and the second the containerd store.
    classic, containerd, _ = cluster.nodes
    sources = {"tagged": containerd, "pinned": classic, "platforms": containerd, "private": classic}
    for app, image in images.items():
        policy = "Always" if app == "private" else "IfNotPresent"
        workload = deployment(app, image, prefers=sources[app].name, imagePullPolicy=policy)
        workload["spec"]["template"]["spec"]["imagePullSecrets"] = [{"name": "login"}]
        cluster.apply(workload)
    for app, image in images.items():
        assert await_page(cluster, app, app) == [sources[app]]
        await_holders(cluster, image)
    image_ids = {app: image_id(cluster, app) for app in images}

    shop.workstation.power_cut()
    cluster.apply(deployment("stranger", private, replicas=3, imagePullPolicy="IfNotPresent"))
    for dead in classic, containerd:
        dead.power_cut()
        for app, image in images.items():
            await_page(cluster, app, app)
            await_holders(cluster, image)
        shop.bring_back(dead)
    until("the same imageIDs", lambda: {app: image_id(cluster, app) for app in images} == image_ids)
    statuses = [pod["status"] for pod in cluster.items("pods -l app=stranger")]
    containers = [container for status in statuses for container in status.get("containerStatuses", [])]
    assert containers and not any(container.get("containerID") for container in containers), containers


def test_a_pulled_image_that_docker_cannot_save_gets_a_standby_copy_or_a_finding(lab: Lab) -> None:
    shop = Workshop(lab, ("containerd", "containerd", "containerd"))
    cluster = shop.cluster
    registry = Registry(shop.workstation)
    _, containerd, _ = cluster.nodes
    # All images share their first layer, which the nodes get uncompressed from the import.
    shop.build("base:1", "base")
    shop.import_image("base:1")
    cluster.apply(deployment("base", "base:1", replicas=3))
    await_page(cluster, "base", "base", replicas=3)
    login = f"--docker-server={registry.private} --docker-username={USER} --docker-password={PASSWORD}"
    cluster.kubectl(f"create secret docker-registry login {login}")
    images = {"public": f"{registry.open}/public:1", "private": f"{registry.private}/private:1"}
    for app, image in images.items():
        shop.build(image, app)
        registry.push(image)
        workload = deployment(app, image, prefers=containerd.name)
        if app == "private":
            workload["spec"]["template"]["spec"]["imagePullSecrets"] = [{"name": "login"}]
        cluster.apply(workload)
        assert await_page(cluster, app, app) == [containerd]
        saved_bytes = int(containerd.out(f"docker save {image} | wc -c"))
        assert saved_bytes < 100_000, "this Docker saves the whole image, so the case needs another way to fail"
    await_holders(cluster, images["public"])

    def finding() -> str:
        said = cluster.admin.out("barque status -o json")
        findings = [it for it in json.loads(said)["workload_findings"] if "needs the registry" in it["message"]]
        assert len(findings) == 1, findings
        [found] = findings
        assert "default/private" in found["message"] and "containerd store cannot save" in found["remedy"], found
        return str(found["remedy"])

    remedy = until("the finding", finding)
    assert len(listed(cluster, images["public"])["nodes"]) == 2
    assert "default/private" in cluster.admin.run(f"barque plan --lose {containerd.name}", check=False).output
    shop.workstation.run(remedy.split("`")[-2])
    assert len(listed(cluster, images["private"])["nodes"]) >= 2

    shop.workstation.run("systemctl stop 'registry-*'")
    containerd.power_cut()
    for app in images:
        await_page(cluster, app, app)

    # Two nodes have the public image, but neither could send it to the third.
    shop.bring_back(containerd)
    shop.import_image(images["public"])
    cluster.apply(deployment("everywhere", images["public"], replicas=3))
    assert len(set(await_page(cluster, "everywhere", "public", replicas=3))) == 3


def image_id(cluster: Cluster, app: str) -> str:
    [pod] = cluster.ready_pods(app, 1)
    return str(pod["status"]["containerStatuses"][0]["imageID"])


def test_an_image_that_was_built_on_one_node_follows_its_pod(lab: Lab) -> None:
    shop = Workshop(lab)
    cluster = shop.cluster
    first, builder, third = cluster.nodes
    # The containerd store does not show the images of the classic one.
    builder.load_image()
    build(builder, "local:1", "built here")
    until("status.images", lambda: "local:1" in json.dumps(cluster.get(f"node {builder.name}")["status"]["images"]))

    # No pod has run the image yet, so only an import can bring it to another node.
    cluster.apply(deployment("elsewhere", "local:1", prefers=third.name))

    def advice() -> bool:
        said = first.run("barque why deployment/elsewhere", check=False).output
        assert "barque image import local:1" in said and builder.name in said, said
        return True

    until("the advice", advice)
    cluster.kubectl("delete deployment elsewhere")

    cluster.apply(deployment("local", "local:1", prefers=builder.name))
    assert await_page(cluster, "local", "built here") == [builder]
    await_holders(cluster, "local:1")
    builder.power_cut()
    await_page(cluster, "local", "built here")
    shop.bring_back(builder)

    # A CronJob's next pod has another owner, so nothing but the builder can provide its image.
    build(builder, "report:1", "report")
    cluster.kubectl("create cronjob report --image=report:1 --schedule=@yearly")

    def warning() -> bool:
        said = first.run(f"barque plan --lose {builder.name}", check=False).output
        assert "report:1" in said, said
        return True

    until("the plan's warning", warning)
    builder.run("barque image import report:1")
    assert "report:1" not in first.run(f"barque plan --lose {builder.name}", check=False).output


def test_leave_takes_the_last_copy_of_an_imported_image_only_with_consent(lab: Lab) -> None:
    shop = Workshop(lab)
    cluster = shop.cluster
    shop.build("app:1", "last copy")
    shop.import_image("app:1")
    leaving = await_holders(cluster, "app:1")[0]
    others = [machine for machine in cluster.nodes if machine is not leaving]
    # Without their agents, the other nodes neither offer the image nor take it over. Their masters keep running.
    for machine in others:
        machine.run("systemctl stop barque-node")
    until("the other nodes to be down", lambda: not any(is_ready(cluster.get(f"node {one.name}")) for one in others))

    def has_copy() -> bool:
        return "images.barque.invalid" in leaving.out("docker image ls --format '{{.Repository}}'")

    refusal = leaving.run("barque leave", check=False)
    assert refusal.status == 1 and "--accept-data-loss" in refusal.stderr, refusal
    assert "the last copy of the imported image app:1" in refusal.stderr, refusal
    assert has_copy()

    leaving.run("barque leave --accept-data-loss")
    assert not has_copy()
