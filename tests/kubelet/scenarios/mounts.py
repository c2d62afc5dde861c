"""Paths, modes and owners of volumes, their items and their mounts."""

import base64
import json

from harness import Case, Observations, container, gate, mount, report, scenario, summary

EMPTY = {"name": "empty", "emptyDir": {}}
CONFIG = {"name": "config", "configMap": {"name": "config"}}
LOGIN = {"name": "login", "secret": {"secretName": "login"}}


def sources(case: Case) -> None:
    case.create("ConfigMap", "config", data={"a": "A", "b": "B", ".hidden": "H"}, binaryData={"raw": "AP8="})
    case.create("Secret", "login", stringData={"key": "K"})


def listing(*paths: str) -> str:
    """Shell: mode, owner and type of everything below the paths, without the links that make updates atomic."""
    return f"find -L {' '.join(paths)} -name '..*' -prune -o -print | sort | xargs stat -L -c '%n %a %u:%g %F'"


def writable(*paths: str) -> str:
    return f"for p in {' '.join(paths)}; do touch $p 2>/dev/null && echo $p yes || echo $p no; done"


@scenario
def nested_mounts(case: Case) -> Observations:
    sources(case)
    mounts = [
        mount("login", "/etc/shop/keys"),
        mount("empty", "/etc/shop/deep/cache"),
        mount("config", "/etc/shop"),
        mount("config", "/etc/shop/keys/inner"),
        mount("empty", "/data"),
        mount("login", "/data/key", subPath="key"),
    ]
    read = "for f in /etc/shop/a /etc/shop/keys/key /etc/shop/keys/inner/b /data/key; do echo $f=`cat $f`; done"
    script = (
        f"touch /t/up; until grep -q new /etc/shop/a; do sleep .5; done; {report(files=read, names='ls /etc/shop')}"
    )
    script = f"({read}; {writable('/etc/shop/x', '/etc/shop/deep/cache/x')}) >>/t/journal; {script}"
    case.pod(container(script=script, volumeMounts=mounts), volumes=[EMPTY, CONFIG, LOGIN])
    case.opened("up")
    yield "at the start", case.journal()
    case.patch("ConfigMap", "config", data={"a": "new"})
    case.patch("Pod", "p", metadata={"labels": {"changed": "yes"}})
    yield from case.reported()


@scenario
def unusual_mount_paths(case: Case) -> Observations:
    sources(case)
    paths = ["relative/dir", "/trailing/", "//double//slash", "/dot/./dir", "/with space", "/comma,colon:"]
    read = (
        "for d in /relative/dir /trailing /double/slash /dot/dir '/with space' /comma*; do echo $d `cat \"$d/a\"`; done"
    )
    mounts = [mount("config", path) for path in paths]
    reader = container(script=report(files=read, directory="pwd"), volumeMounts=mounts, workingDir="/made/for/me")
    case.pod(reader, volumes=[CONFIG])
    yield from case.reported()


@scenario
def items_and_modes(case: Case) -> Observations:
    sources(case)
    items = [{"key": "a", "path": "sub/dir/a", "mode": 0o755}, {"key": "a", "path": "./again"}]
    name = {"path": "name", "mode": 0o400, "fieldRef": {"fieldPath": "metadata.name"}}
    amount = {"containerName": "c", "resource": "requests.memory", "divisor": "1Ki"}
    projected = [
        {"configMap": {"name": "config", "items": [{"key": "b", "path": "d/b"}]}},
        {"secret": {"name": "login", "items": [{"key": "key", "path": "d/key"}]}},
        {"configMap": {"name": "none", "optional": True}},
        {"secret": {"name": "none", "optional": True}},
        {"downwardAPI": {"items": [name]}},
        {"serviceAccountToken": {"path": "token", "audience": "shop", "expirationSeconds": 1200}},
    ]
    partial = [{"key": "key", "path": "here"}, {"key": "none", "path": "absent"}]
    volumes = [
        CONFIG,
        {"name": "items", "configMap": {"name": "config", "items": items, "defaultMode": 0o440}},
        {"name": "partial", "secret": {"secretName": "login", "items": partial, "optional": True, "defaultMode": 256}},
        {"name": "absent", "configMap": {"name": "none", "optional": True}},
        {"name": "all", "projected": {"sources": projected, "defaultMode": 0o640}},
        {"name": "down", "downwardAPI": {"defaultMode": 0o444, "items": [{"path": "m", "resourceFieldRef": amount}]}},
    ]
    mounts = [mount(str(volume["name"]), f"/v/{volume['name']}") for volume in volumes]
    script = "cp /v/all/token /t/token; " + report(
        tree=listing("/v/*"),
        content="cat /v/items/again /v/all/d/key /v/all/name /v/down/m; od -An -tx1 /v/config/raw",
        links="readlink /v/config/a; readlink /v/items/sub",
        writable=writable("/v/config/x", "/v/all/x", "/v/down/x"),
    )
    case.pod(container(script=script, volumeMounts=mounts, resources={"requests": {"memory": "1Mi"}}), volumes=volumes)
    yield from case.reported()
    claims = json.loads(base64.urlsafe_b64decode(case.journal(name="token")[0].split(".")[1] + "=="))
    yield "token", [claims["aud"], claims["exp"] - claims["iat"], claims["sub"], claims["kubernetes.io"]["pod"]["name"]]


@scenario
def subpaths(case: Case) -> Observations:
    sources(case)
    volumes = [
        EMPTY,
        {"name": "config", "configMap": {"name": "config", "items": [{"key": "a", "path": "dir/a"}]}},
        {"name": "absent", "secret": {"secretName": "none", "optional": True}},
    ]
    mounts = [
        mount("empty", "/m/made", subPath="new/deep"),
        mount("empty", "/m/expanded", subPathExpr="by-$(WHO)", readOnly=True),
        mount("config", "/m/folder", subPath="dir"),
        mount("config", "/m/file", subPath="./dir//a"),
        mount("config", "/m/no-key", subPath="none"),
        mount("absent", "/m/no-secret", subPath="key"),
        mount("empty", "/whole"),
    ]
    script = report(tree=listing("/m/*", "/whole"), writable=writable("/m/made/x", "/m/expanded/x", "/m/file"))
    case.pod(container(script=script, volumeMounts=mounts, env=[{"name": "WHO", "value": "me"}]), volumes=volumes)
    yield from case.reported()


@scenario
def subpaths_that_are_refused(case: Case) -> Observations:
    link = container("link", "ln -s /etc /v/out", volumeMounts=[mount("empty", "/v")])
    mounts = {
        "escape": mount("empty", "/m", subPath="out"),
        "unset": mount("empty", "/m", subPathExpr="$(NONE)"),
        "parent": mount("empty", "/m", subPathExpr="$(UP)/x"),
    }
    env = [{"name": "UP", "value": ".."}]
    containers = [container(name, volumeMounts=[each], env=env) for name, each in mounts.items()]
    case.pod(*containers, initContainers=[link], volumes=[EMPTY])
    for name in mounts:
        yield name, case.stuck(name)["reason"]


@scenario
def fs_group(case: Case) -> Observations:
    sources(case)
    token = {"sources": [{"serviceAccountToken": {"path": "token"}}]}
    volumes = [
        EMPTY,
        {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "4Mi"}},
        {"name": "login", "secret": {"secretName": "login", "defaultMode": 0o400}},
        {"name": "token", "projected": token},
    ]
    mounts = [mount(str(volume["name"]), f"/v/{volume['name']}") for volume in volumes]
    script = "touch /v/empty/mine; " + report(
        tree=listing("/v/*"),
        secret="cat /v/login/key",
        memory="stat -f -c '%T %b %S' /v/memory",
    )
    context = {"runAsUser": 1000, "fsGroup": 2000, "fsGroupChangePolicy": "OnRootMismatch"}
    case.pod(container(script=script, volumeMounts=mounts), volumes=volumes, securityContext=context)
    yield from case.reported()


@scenario
def host_paths(case: Case) -> Observations:
    def host(name: str, kind: str) -> dict[str, object]:
        return {"name": name, "hostPath": {"path": str(case.folder / name), "type": kind}}

    volumes = [host("dir", "DirectoryOrCreate"), host("file", "FileOrCreate"), host("untyped", "")]
    mounts = [
        mount("dir", "/v/dir", readOnly=True, recursiveReadOnly="Disabled"),
        mount("file", "/v/file", mountPropagation="None"),
        mount("untyped", "/v/untyped"),
    ]
    script = report(tree=listing("/v/*"), writable=writable("/v/dir/x", "/v/file"))
    case.pod(container(script=script, volumeMounts=mounts), volumes=volumes)
    case.pod(container(volumeMounts=[mount("absent", "/v")]), name="wrong", volumes=[host("absent", "File")])
    yield from case.reported()
    yield "event", case.event("FailedMount", "wrong")
    status = case.status("terminated", lambda it: it["state"]["terminated"])
    mounted = status.get("volumeMounts", [])
    yield "mounts in the status", [it for it in mounted if it["mountPath"].startswith("/v/")]


@scenario
def empty_dir_outlives_containers(case: Case) -> Observations:
    script = f"[ -e /v/ran ] || {{ touch /v/ran /root/ran; exit 1; }}; {report(left='ls /v /root')}; {gate('end')}"
    case.pod(container(script=script, volumeMounts=[mount("empty", "/v")]), volumes=[EMPTY], restartPolicy="OnFailure")
    yield from case.reported()
    case.open("end")
    yield "status", summary(case.finished())


@scenario
def claims(case: Case) -> Observations:
    (case.folder / "data").mkdir()
    (case.folder / "data/file").write_text("stored")
    terms = {"accessModes": ["ReadWriteOnce"], "storageClassName": case.namespace}
    volume = {"capacity": {"storage": "1Mi"}, "hostPath": {"path": str(case.folder / "data")}, **terms}
    case.create_global("/api/v1/persistentvolumes", spec=volume)
    claim = {"resources": {"requests": {"storage": "1Mi"}}, **terms}
    case.create("PersistentVolumeClaim", "data", spec=claim)
    case.when("Bound", lambda it: it["status"]["phase"] == "Bound", "PersistentVolumeClaim", "data")
    reader = container(script=report(file="cat /v/file", writable=writable("/v/x")), volumeMounts=[mount("v", "/v")])
    case.pod(reader, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data", "readOnly": True}}])
    yield from case.reported()
    template = {"metadata": {"labels": {"from": "template"}}, "spec": claim}
    case.pod(reader, name="own", volumes=[{"name": "v", "ephemeral": {"volumeClaimTemplate": template}}])
    made = case.when("its creation", lambda _: True, "PersistentVolumeClaim", "own-v")["metadata"]
    yield "ephemeral claim", [made["labels"], [(it["kind"], it["name"]) for it in made["ownerReferences"]]]
