"""Records kube-apiserver's verdicts on OIDC configurations and tokens. A test of the crate `oidc` replays them."""

import json
import os
import pathlib
import re
import subprocess
import time
from collections.abc import Iterator

from api import TIMEOUT_SECONDS, Api, Json, until
from suite import answers_file
from tokens.cases import GROUPS_ENDPOINT, cases, compact, distributed_claims, payload, token
from tokens.issuers import SERVED, VALIDATED, entry
from tokens.provider import ORIGIN, serve
from tokens.signing import generate_key_set


def api_server_command(entries: list[Json]) -> list[str]:
    """Writes the configuration, and returns the command that uses it."""
    configuration = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": entries}
    pathlib.Path("authentication.json").write_text(json.dumps(configuration))
    return [
        f"{os.environ['KUBERNETES_PROGRAMS']}/kube-apiserver",
        "--authentication-config=authentication.json",
        "--etcd-servers=http://127.0.0.1:2379",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--tls-cert-file=tls.crt",
        "--tls-private-key-file=tls.key",
        "--client-ca-file=tls.crt",
        "--service-account-issuer=https://oracle.invalid",
        "--service-account-key-file=tls.key",
        "--service-account-signing-key-file=tls.key",
    ]


def validate_entries() -> Iterator[Json]:
    """kube-apiserver exits with the paths of all invalid fields."""
    entries = [entry(str(at), parts) for at, parts in enumerate(VALIDATED)]
    result = subprocess.run(
        api_server_command(entries), capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    if "invalid authentication configuration" not in result.stderr:
        raise SystemExit(f"kube-apiserver did not validate the configuration: {result.stderr}")
    for at, validated in enumerate(entries):
        invalid = re.search(rf"jwt\[{at}\]\.(\S+): ", result.stderr)
        yield {"entry": validated, "invalid": invalid[1] if invalid else None}


def start_provider(entries: list[Json], keys: Json) -> None:
    documents = {f"{ORIGIN}/keys": json.dumps(keys), GROUPS_ENDPOINT: token(payload(groups=["fetched"]))}
    for issuer in (served["issuer"] for served in entries):
        url = issuer.get("discoveryURL", issuer["url"].removesuffix("/") + "/.well-known/openid-configuration")
        documents[url] = json.dumps({"issuer": issuer["url"], "jwks_uri": f"{ORIGIN}/keys"})
    serve(documents)


def review(api: Api, text: str) -> Json | None:
    """The user of an accepted token."""
    status = api.call("POST", "/apis/authentication.k8s.io/v1/tokenreviews", {"spec": {"token": text}})["status"]
    return dict(status["user"]) if status.get("authenticated") else None


def is_ready(server: subprocess.Popen[bytes]) -> bool:
    if server.poll() is not None:
        raise SystemExit(f"kube-apiserver exited: {pathlib.Path('apiserver.log').read_text()[-2000:]}")
    return subprocess.run(["kubectl", "get", "--raw=/readyz"], capture_output=True, check=False).returncode == 0


def review_tokens() -> Iterator[Json]:
    entries, keys = [entry(name, parts) for name, parts in SERVED.items()], generate_key_set()
    authority = pathlib.Path("tls.crt").read_text()
    start_provider(entries, keys)
    trusting = [served | {"issuer": served["issuer"] | {"certificateAuthority": authority}} for served in entries]
    with open("apiserver.log", "wb") as log, subprocess.Popen(api_server_command(trusting), stderr=log) as server:
        try:
            until("kube-apiserver", lambda: is_ready(server))
            api = Api("kubectl")
            until("the discovery of all issuers", lambda: all(review(api, token(payload(name))) for name in SERVED))
            # The first token with distributed claims starts another discovery.
            distributed = dict(distributed_claims())["distributed groups"]
            until("the discovery for distributed claims", lambda: review(api, distributed))
            version = api.call("GET", "/version")["gitVersion"]
            yield {"version": version, "jwt": entries, "authority": authority, "jwks": keys}
            for name, text in cases():
                yield {"name": name, "user": review(api, text), "time": int(time.time()), "token": text}
        finally:
            server.kill()


def main() -> None:
    file = answers_file("tokens").resolve()
    os.chdir(os.environ["KUBERNETES_LOGS"])
    answers = [*review_tokens(), *validate_entries()]
    file.write_text("".join(compact(answer) + "\n" for answer in answers))


main()
