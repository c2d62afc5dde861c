"""API writes and HTTP requests during an operation, and the figures that they give."""

from collections.abc import Iterator
from contextlib import contextmanager

from . import shop, writes
from .cluster import Cluster
from .host_images import TRAEFIK, with_images
from .installation import running_containers
from .lab import Lab

# An election and the timeout of a write, on a loaded host. A machine needs longer to boot or to return.
PAUSE_SECONDS_MAX = 20


@contextmanager
def api_writes(lab: Lab, cluster: Cluster, title: str, *, keeps_quorum: bool = True) -> Iterator[writes.Writes]:
    """Asserts that the block loses no acknowledged write, and never has two masters down."""
    with writes.running(cluster) as client:
        yield client
        client.await_more()
        lost = client.lost()
        pause = client.longest_pause()
        lab.measure(f"{title}: of {len(client.acknowledged())} acknowledged writes, lost", len(lost), 0, unit="")
        lab.measure(f"{title}: longest time without a write", pause)
        assert not lost, f"acknowledged writes were lost: {lost[:10]}"
        if keeps_quorum:
            assert not (down := client.masters_down_together()), f"masters were down together: {down}"
            assert pause <= PAUSE_SECONDS_MAX, f"no write was acknowledged for {pause:.0f} s"


@contextmanager
def shop_requests(lab: Lab, cluster: Cluster, title: str) -> Iterator[None]:
    """Runs the shop, and asserts that no request to its floating address fails during the block."""
    with_images(cluster.nodes, (TRAEFIK,))
    with shop.running(cluster, lab.site.network, TRAEFIK) as client:
        cluster.kubectl("-n kube-system rollout status daemonset/barque-ingress")
        earlier = len(client.await_more())
        yield
        requests = client.await_more()[earlier:]
        failed = [request for request in requests if request.error]
        lab.measure(f"{title}: of {len(requests)} HTTP requests, failed", len(failed), 0, unit="")
        assert not failed, f"{len(failed)} of {len(requests)} requests failed: {failed[:5]} to {failed[-1]}"


@contextmanager
def no_container_restarts(lab: Lab, cluster: Cluster, title: str) -> Iterator[None]:
    """Asserts that the containers of the cluster, including sandboxes, run throughout the block."""
    before = running_containers(cluster.nodes)
    assert before, "no container runs"
    yield
    ended = before - running_containers(cluster.nodes)
    lab.measure(f"{title}: of {len(before)} containers, restarted", len(ended), 0, unit="")
    assert not ended, f"containers have ended: {sorted(ended)}"


@contextmanager
def undisturbed(lab: Lab, cluster: Cluster, title: str) -> Iterator[None]:
    """Asserts that the block is noticed by no client and no container."""
    with (
        shop_requests(lab, cluster, title),
        api_writes(lab, cluster, title),
        no_container_restarts(lab, cluster, title),
    ):
        yield
