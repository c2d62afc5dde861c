"""Patch day and a bad release, under the requests of a client outside the cluster."""

import time

from harness import shop
from harness.cluster import Cluster
from harness.host_images import TRAEFIK, with_images
from harness.lab import Lab
from harness.process import until


def cluster_with_traefik(lab: Lab) -> Cluster:
    cluster = lab.cluster()
    with_images(cluster.masters, (TRAEFIK,))
    return cluster


def pod_names(cluster: Cluster) -> set[str]:
    pods = cluster.items("pods")
    return {pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}


def test_a_round_of_drains_and_reboots_fails_no_request_and_ends_balanced(lab: Lab) -> None:
    cluster = cluster_with_traefik(lab)
    with shop.running(cluster, lab.site.network, TRAEFIK) as client:
        for machine in cluster.nodes:
            start = time.monotonic()
            cluster.admin.run(f"barque drain {machine.name}")
            lab.measure(f"barque drain {machine.name}", time.monotonic() - start)
            machine.reboot()
            cluster.wait_healthy()
            cluster.kubectl(f"uncordon {machine.name}")
            cluster.ready_pods("orders", 1)
            cluster.kubectl("-n kube-system rollout status daemonset/barque-ingress")

        assert shop.placement(cluster, "api", 3)[-1] == 0, "the machine that was drained last has a replica"
        start = time.monotonic()
        cluster.admin.run("barque rebalance")
        lab.measure("barque rebalance", time.monotonic() - start)
        assert shop.placement(cluster, "api", 3) == [1, 1, 1]
        balanced = pod_names(cluster)
        cluster.admin.run("barque rebalance")
        assert pod_names(cluster) == balanced, "the second rebalancing has moved pods"

        requests = client.await_more()
        failed = [request for request in requests if request.error]
        lab.measure(
            f"patch day: {len(failed)} of {len(requests)} requests failed", requests[-1].began - requests[0].began
        )
        assert not failed, f"{len(failed)} requests failed: {failed[:10]}"


def test_a_release_that_crashes_after_thirty_seconds_is_rolled_back(lab: Lab) -> None:
    cluster = cluster_with_traefik(lab)
    with shop.running(cluster, lab.site.network, TRAEFIK) as client:
        cluster.kubectl("annotate deployment web api barque.io/rollback=5m")
        replicas = {"web": 1, "api": 3}
        cluster.apply(*(shop.workload("Deployment", app, count, shop.BAD_RELEASE) for app, count in replicas.items()))
        released = {app: cluster.get(f"deployment {app}")["spec"] for app in replicas}

        def seconds_from_second_crash(app: str) -> list[float]:
            """Until the good release answers again, in a list that is empty before then."""
            requests = [request for request in client.requests() if request.host == app]
            second_runs = [request.began for request in requests if request.body == "bad 2"]
            if not second_runs:
                return []
            second_crash = second_runs[0] + 30
            good = [request.began for request in requests if request.body == "good" and request.began > second_runs[0]]
            return [good[0] - second_crash] if good else []

        for app, count in replicas.items():
            [seconds] = until(f"the good release of {app}", lambda: seconds_from_second_crash(app))  # noqa: B023
            lab.measure(f"{app}: from the second crash until the old release serves", seconds, target=20)
            cluster.ready_pods(app, count)
            assert cluster.get(f"deployment {app}")["spec"] == released[app], "the rollback has changed the spec"
            explanation = cluster.admin.run(f"barque why -n {cluster.namespace} deployment/{app}", check=False).output
            assert "lost the connection to the database" in explanation, explanation

        def only_the_good_release_answers() -> bool:
            return all(request.body == "good" for request in client.await_more()[-20:])

        until("the end of the rollback", only_the_good_release_answers)
