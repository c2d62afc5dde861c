"""An aggregated API server with the resource, custom and external metrics of the cases."""

import contextlib
import http.server
import itertools
import json
import socketserver
import ssl
import subprocess
import tempfile
import threading
import urllib.parse
from collections.abc import Callable

from api import Json, until

from .cluster import Cluster, timestamp
from .model import Create

# Endpoints cannot be loopback addresses, so the suite's network namespace must have this one.
ADDRESS = "192.0.2.10"
RESOURCE, CUSTOM, EXTERNAL = (
    "metrics.k8s.io/v1beta1",
    "custom.metrics.k8s.io/v1beta2",
    "external.metrics.k8s.io/v1beta1",
)
LIST_KINDS = {RESOURCE: "PodMetricsList", CUSTOM: "MetricValueList", EXTERNAL: "ExternalMetricValueList"}


class MetricsServer:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._documents: dict[str, Json] = {}
        self._published: dict[str, tuple[dict[str, Json], Callable[[], bool]]] = {}
        port = serve(self._document)
        cluster.create(Create("Service", "metrics", {"spec": {"ports": [{"port": 443}]}}))
        endpoints = {
            "metadata": {"labels": {"kubernetes.io/service-name": "metrics"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [ADDRESS], "conditions": {"ready": True}}],
            "ports": [{"name": "", "port": port}],
        }
        cluster.create(Create("EndpointSlice", "metrics", endpoints))
        for api_version, kind in LIST_KINDS.items():
            resource = {"name": "pods", "namespaced": True, "kind": kind.removesuffix("List"), "verbs": ["get"]}
            self._documents[f"/apis/{api_version}"] = {
                "apiVersion": "v1",
                "kind": "APIResourceList",
                "groupVersion": api_version,
                "resources": [resource],
            }
            group, version = api_version.split("/")
            spec = {
                "group": group,
                "version": version,
                "groupPriorityMinimum": 100,
                "versionPriority": 100,
                "insecureSkipTLSVerify": True,
                "service": {"namespace": "default", "name": "metrics"},
            }
            cluster.create(Create("APIService", f"{version}.{group}", {"spec": spec}))

    def wait_until_available(self) -> None:
        api = self._cluster.api
        until("the metrics APIs", lambda: all(api.send("GET", f"/apis/{one}").code == 200 for one in LIST_KINDS))

    def _document(self, path: str) -> Json | None:
        if published := self._published.get(path.partition("/namespaces/")[2].partition("/")[0]):
            documents, is_current = published
            return documents[path] if path in documents and is_current() else None
        return self._documents.get(path)

    def withdraw(self) -> None:
        self._published.clear()

    def publish(
        self,
        namespace: str,
        pods: list[Json],
        usage: list[int | None],
        total: int,
        is_current: Callable[[], bool] = lambda: True,
    ) -> None:
        """Serves the metrics of a namespace for as long as they are current. The pods take the usages in turn."""
        documents: dict[str, Json] = {}

        def add(api_version: str, path: str, items: list[Json]) -> None:
            items = [item | {"timestamp": timestamp()} for item in items]
            document = {"apiVersion": api_version, "kind": LIST_KINDS[api_version], "items": items}
            documents[f"/apis/{api_version}/namespaces/{namespace}/{path}"] = document

        def pod_metrics(name: str, value: int) -> Json:
            container = {"name": "main", "usage": {"cpu": f"{value}m", "memory": f"{value}M"}}
            return {"metadata": {"name": name}, "window": "15s", "containers": [container]}

        def metric_value(name: str, value: int) -> Json:
            return {"describedObject": {"name": name}, "value": f"{value}m"}

        samples = [(pod["metadata"]["name"], value) for pod, value in zip(pods, itertools.cycle(usage)) if value]
        add(RESOURCE, "pods", [pod_metrics(*sample) for sample in samples])
        add(CUSTOM, "pods/*/load", [metric_value(*sample) for sample in samples])
        for name, value in {"load": total, "share": total // max(len(pods), 1)}.items():
            add(CUSTOM, f"services/web/{name}", [metric_value("web", value)])
            add(EXTERNAL, name, [{"metricName": name, "value": f"{value}m"}])
        self._published[namespace] = documents, is_current


def serve(document_at: Callable[[str], Json | None]) -> int:
    """Serves documents by their paths over TLS until the process exits, and returns the port."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self) -> None:
            document = document_at(urllib.parse.unquote(self.path.partition("?")[0]))
            body = json.dumps(document or {}).encode()
            self.send_response_only(200 if document else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def handle(self) -> None:
            # Clients close connections without notice.
            with contextlib.suppress(OSError):
                super().handle()

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 256

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as directory:
        command = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out crt -subj /CN=m"
        )
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
        tls.load_cert_chain(f"{directory}/crt", f"{directory}/key")
    try:
        server = Server((ADDRESS, 0), Handler)
    except OSError as error:
        raise SystemExit(f"failed to listen on {ADDRESS}: {error}; use a network namespace that has it") from error
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_address[1]
