"""The Windows client under Wine, against a local cluster of the Linux program."""

import codecs
import gzip
import hashlib
import io
import json
import re
import tarfile

from fixtures.lab import Lab
from fixtures.wine import PROFILE, PROGRAM, Windows
from harness.process import host, until
from harness.root import CHECKOUT

PROVIDER = CHECKOUT / "tests/harness/login/provider.py"
TLS_PROXY = CHECKOUT / "tests/platforms/fixtures/tls_proxy.py"
# All are part of Windows 10.
SYSTEM_LIBRARIES = {
    "advapi32.dll",
    "api-ms-win-core-synch-l1-2-0.dll",
    "bcrypt.dll",
    "bcryptprimitives.dll",
    "crypt32.dll",
    "kernel32.dll",
    "msvcrt.dll",
    "ncrypt.dll",
    "ntdll.dll",
    "secur32.dll",
    "userenv.dll",
    "ws2_32.dll",
}
DEPLOYMENT = """\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: web
        image: web:1
        args:
        - |
          one
          two
"""


def computer_with_cluster(lab: Lab) -> Windows:
    sandbox = lab.sandbox()
    sandbox.link("barque", lab.release.program("amd64"))
    sandbox.start_cluster(lab.release.program("amd64"))
    return Windows(sandbox, lab.release.client("windows-amd64"))


def administrators_computer(lab: Lab) -> Windows:
    windows = computer_with_cluster(lab)
    windows.write(r".kube\config", windows.sandbox.kubeconfig.read_bytes())
    return windows


def with_crlf(text: str) -> str:
    return text.replace("\n", "\r\n")


def as_powershell_redirects(text: str) -> bytes:
    return codecs.BOM_UTF16_LE + with_crlf(text).encode("utf-16-le")


def tar_of(members: dict[str, bytes]) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return output.getvalue()


def saved_image(name: str) -> bytes:
    """Returns an archive as `docker save` writes it. Its layer has every byte value, which a text stream would alter."""
    layer = tar_of({"name": name.encode(), "data": bytes(range(256)) * 4096})
    layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    configuration = json.dumps({"os": "linux", "architecture": "amd64", "rootfs": layers}).encode()
    configuration_name = f"{hashlib.sha256(configuration).hexdigest()}.json"
    manifest = [{"Config": configuration_name, "RepoTags": [name], "Layers": ["layer.tar"]}]
    return tar_of(
        {"layer.tar": layer, configuration_name: configuration, "manifest.json": json.dumps(manifest).encode()}
    )


def test_client_needs_only_libraries_of_windows(lab: Lab) -> None:
    headers = host("x86_64-w64-mingw32-objdump", "--private-headers", lab.release.client("windows-amd64"))
    libraries = {name.lower() for name in re.findall(r"DLL Name: (\S+)", headers)}
    assert "kernel32.dll" in libraries, libraries
    assert libraries <= SYSTEM_LIBRARIES, libraries - SYSTEM_LIBRARIES


def test_commands_of_a_machine_say_that_they_need_linux(lab: Lab) -> None:
    windows = Windows(lab.sandbox(), lab.release.client("windows-amd64"))
    for line in "init", "up", "doctor", "master":
        result = windows.try_barque(line)
        assert result.status != 0 and "Linux" in result.stderr, result
    assert "Usage: barque " in windows.barque("--help").stdout


def test_login_opens_the_default_browser_and_serves_later_commands(lab: Lab) -> None:
    windows = computer_with_cluster(lab)
    sandbox = windows.sandbox
    sandbox.spawn("provider", f"{PROVIDER} serve provider --port 4593")
    provider = json.loads(until("the provider", lambda: sandbox.out("grep issuer provider.log")))
    advice = sandbox.out(
        f"barque auth oidc --issuer {provider['issuer']} --ca-file {provider['ca']} --client-id barque"
        " --username-claim preferred_username --groups-claim groups"
    )
    login = re.search(r"barque (login .*)", advice)
    assert login, advice
    sandbox.run("kubectl create clusterrolebinding team --clusterrole cluster-admin --group oidc:developers")
    # Wine's default browser passes links to this program. The login succeeds only if all parameters of the link arrive.
    browser = f'#!/bin/sh\nexec {PROVIDER} browse {sandbox.directory}/provider alice "$1"\n'
    sandbox.write("bin/xdg-open", browser, mode="755")
    windows.write(r".kube\config", as_powershell_redirects("users:\n- name: cloud\n  user: {token: kept}\n"))

    summary = windows.barque(login[1]).stdout
    assert "Logged in as oidc:alice" in summary, summary
    assert rf"The current context of {PROFILE}\.kube\config is" in summary, summary
    written = windows.path(r".kube\config")
    users = [
        entry["user"] for entry in sandbox.json(f"kubectl config view --raw -o json --kubeconfig {written}")["users"]
    ]
    assert {"token": "kept"} in users, users
    assert [user["exec"]["command"] for user in users if "exec" in user] == [PROGRAM], users

    # Without a browser, only the cached session can serve the credential plugin.
    sandbox.run("rm bin/xdg-open")
    assert "master-1" in windows.barque("status").stdout
    cache = windows.path(r".kube\cache\barque")
    (session,) = cache.glob("*.json")
    assert "Logged out" in windows.barque("logout").stdout
    assert not session.exists()

    # The plugin takes its lock, and logs in again.
    sandbox.write("bin/xdg-open", browser, mode="755")
    assert "master-1" in windows.barque("status").stdout
    assert session.exists()


def test_status_why_and_plan_work_with_the_files_of_windows(lab: Lab) -> None:
    windows = administrators_computer(lab)
    status = windows.barque("status").stdout
    assert "master-1" in status and "\x1b" not in status, status

    windows.sandbox.run("""kubectl run stuck --image web:1 --overrides '{"spec": {"nodeSelector": {"disk": "ssd"}}}'""")
    until("why to name the selector", lambda: "disk=ssd" in windows.try_barque("why pod/stuck").stdout)
    assert windows.try_barque("why pod/stuck").status == 3
    windows.sandbox.run("kubectl delete pod stuck")

    # A carriage return that reached the container's argument would show as a change.
    windows.sandbox.run("kubectl apply -f - && kubectl rollout status deployment/web", stdin=DEPLOYMENT.encode())
    windows.sandbox.write("scaled.yaml", scaled := DEPLOYMENT.replace("replicas: 2", "replicas: 3"))
    expected = windows.sandbox.json("barque plan -f scaled.yaml -o json")["objects"][0]["diff"]
    assert "+   replicas: 3" in expected, expected
    as_json = windows.sandbox.out("kubectl create --dry-run=client -o json -f scaled.yaml")
    for name, content in {
        "crlf.yaml": with_crlf(scaled).encode(),
        "bom.yaml": with_crlf(scaled).encode("utf-8-sig"),
        "bom.json": with_crlf(as_json).encode("utf-8-sig"),
        "utf16.yaml": as_powershell_redirects(scaled),
    }.items():
        windows.write(rf"manifests\{name}", content)
        plan = json.loads(windows.barque(rf"plan -f manifests\{name} -o json").stdout)
        assert plan["objects"][0]["diff"] == expected, (name, plan)
    plan = json.loads(windows.barque("plan -f - -o json", stdin=with_crlf(scaled).encode()).stdout)
    assert plan["objects"][0]["diff"] == expected, plan


def test_kubeconfigs_are_found_and_written_by_the_rules_of_windows(lab: Lab) -> None:
    windows = computer_with_cluster(lab)
    sandbox = windows.sandbox
    missing = windows.try_barque("status")
    assert rf"{PROFILE}\.kube\config" in missing.stderr, missing

    # Only the first file has a current context, and only the last one has the cluster.
    context = sandbox.out("kubectl config current-context")
    sandbox.run("kubectl config unset current-context")
    windows.write(r"C:\My Clusters\choice", with_crlf(f"current-context: {context}\n").encode("utf-8-sig"))
    windows.write(r"C:\My Clusters\admin", as_powershell_redirects(sandbox.kubeconfig.read_text()))
    sandbox.run(f"kubectl config use-context {context}")
    files = r"C:\My Clusters\choice;C:\missing;C:\My Clusters\admin"
    assert "master-1" in windows.barque("status", KUBECONFIG=files).stdout

    # Other users may be able to read a key outside the profile.
    inside = windows.barque("user add bob --role view --to bob.yaml", KUBECONFIG=files)
    assert "user profile" not in inside.stderr, inside
    outside = windows.barque(r"user add carol --role view --to C:\carol.yaml", KUBECONFIG=files)
    assert "outside your user profile" in outside.stderr, outside
    sandbox.run(f"kubectl get pods --kubeconfig {windows.path('bob.yaml')}")

    # A credential plugin may be a batch file that is named without its extension.
    sandbox.run("kubectl create clusterrolebinding script --clusterrole cluster-admin --serviceaccount default:default")
    credential = {"status": {"token": sandbox.out("kubectl create token default")}}
    windows.write(r"C:\tools\get-token.cmd", f"@echo {json.dumps(credential)}\r\n".encode())
    kubeconfig = sandbox.json("kubectl config view --raw --minify -o json")
    kubeconfig["users"][0]["user"] = {"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "get-token"}}
    windows.write(r".kube\config", json.dumps(kubeconfig).encode())
    assert "master-1" in windows.barque("status", WINEPATH=r"C:\tools").stdout


def test_proxy_is_verified_with_the_certificate_store_and_ssl_cert_file(lab: Lab) -> None:
    windows = computer_with_cluster(lab)
    sandbox = windows.sandbox
    request = "openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    sandbox.run(f"{request} -subj /CN=company -keyout ca.key -out ca.pem -addext basicConstraints=critical,CA:TRUE")
    sandbox.run(
        f"{request} -subj /CN=proxy -keyout proxy.key -out proxy.pem -CA ca.pem -CAkey ca.key"
        " -addext subjectAltName=IP:127.0.0.1"
    )
    sandbox.spawn("proxy", f"{TLS_PROXY} 3128 proxy.pem proxy.key")
    until("the proxy", lambda: sandbox.out("grep listening proxy.log"))
    kubeconfig = sandbox.json("kubectl config view --raw --minify -o json")
    kubeconfig["clusters"][0]["cluster"]["proxy-url"] = "https://127.0.0.1:3128"
    windows.write(r".kube\config", json.dumps(kubeconfig).encode())

    refused = windows.try_barque("access")
    assert refused.status != 0 and "add the proxy's CA" in refused.stderr, refused
    authority = (sandbox.directory / "ca.pem").read_text()
    windows.write("company.pem", with_crlf(authority).encode())
    windows.barque("access", SSL_CERT_FILE=rf"{PROFILE}\company.pem")
    windows.trust(authority)
    windows.barque("access")


def test_images_are_imported_from_files_and_pipes(lab: Lab) -> None:
    windows = administrators_computer(lab)
    windows.write(r"images\plain.tar", saved_image("plain:1"))
    windows.write(r"images\packed.tar.gz", gzip.compress(saved_image("packed:1")))
    windows.barque(r"image import images\plain.tar images\packed.tar.gz")
    windows.barque("image import -", stdin=saved_image("piped:1"))
    listed = windows.sandbox.out("barque image list")
    assert all(name in listed for name in ("plain:1", "packed:1", "piped:1")), listed
    assert "`docker` is not in the PATH" in windows.try_barque("image import absent:1").stderr


def test_dashboard_serves_until_ctrl_c(lab: Lab) -> None:
    windows = administrators_computer(lab)
    sandbox = windows.sandbox
    # Wine turns SIGINT into Ctrl-C. A shell's background job would ignore that signal.
    dashboard = windows.command(PROGRAM, "dashboard", "--port", "8001")
    sandbox.write("dashboard.sh", f"env --default-signal=INT {dashboard} & echo $! >pid\nwait $!\necho $? >status\n")
    sandbox.spawn("dashboard", "bash dashboard.sh")
    until("the link", lambda: sandbox.out("grep '#login=' dashboard.log"))
    assert "<html" in sandbox.out("curl --silent --max-time 60 http://127.0.0.1:8001/")
    sandbox.run("kill -INT $(cat pid)")
    assert until("the dashboard to end", lambda: sandbox.out("cat status")) == "0"
