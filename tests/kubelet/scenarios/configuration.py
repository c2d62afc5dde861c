"""ConfigMaps, Secrets and the downward API: what containers get, and when."""

from harness import IDLE, Case, Observations, container, gate, mount, note, report, scenario, state, summary


def from_key(name: str, kind: str, source: str, key: str, **fields: bool) -> dict[str, object]:
    return {"name": name, "valueFrom": {f"{kind}KeyRef": {"name": source, "key": key, **fields}}}


def write(case: Case, value: str) -> None:
    case.patch("ConfigMap", "config", data={"K": value})
    case.patch("Secret", "login", stringData={"K": value})


def sources(case: Case) -> None:
    case.create("ConfigMap", "config", data={"K": "old"})
    case.create("Secret", "login", stringData={"K": "old"})


VOLUMES = [
    {"name": "config", "configMap": {"name": "config"}},
    {"name": "login", "secret": {"secretName": "login"}},
    {"name": "both", "projected": {"sources": [{"secret": {"name": "login"}}]}},
]
MOUNTS = [mount(name, f"/{name}") for name in ("config", "login", "both")] + [mount("config", "/one", subPath="K")]
ENV = [from_key("A", "configMap", "config", "K"), from_key("B", "secret", "login", "K")]
FILES = "for f in /config/K /login/K /both/K /one; do echo $f=`cat $f`; done"


@scenario
def new_pod_gets_current_values(case: Case) -> Observations:
    sources(case)
    script = report(env="echo $A $B $C_K", files=FILES)
    reader = container(script=script, env=ENV, volumeMounts=MOUNTS)
    reader["envFrom"] = [{"prefix": "C_", "configMapRef": {"name": "config"}}]
    case.pod(reader, name="first", volumes=VOLUMES)
    yield from case.reported(name="first")
    case.finished("first")
    write(case, "new")
    case.pod(reader, name="second", volumes=VOLUMES)
    yield from case.reported(name="second")


@scenario
def restarted_container_gets_current_variables(case: Case) -> Observations:
    sources(case)
    script = f"{note('$A $B')}; [ ! -e /t/again ] || {{ {IDLE}; exit; }}; {gate('crash')}; touch /t/again; exit 1"
    case.pod(container(script=script, env=ENV), restartPolicy="Always")
    case.journal(1)
    write(case, "new")
    case.open("crash")
    yield "variables of both runs", case.journal(2)


@scenario
def volumes_follow_changes_but_subpaths_do_not(case: Case) -> Observations:
    sources(case)
    labels = {"name": "labels", "downwardAPI": {"items": [{"path": "K", "fieldRef": {"fieldPath": "metadata.labels"}}]}}
    changed = "until [ `grep -l new /config/K /login/K /both/K /labels/K | wc -l` = 4 ]; do sleep .5; done"
    script = f"touch /t/up; {changed}; {report(files=FILES, labels='cat /labels/K', names='ls /config')}"
    case.patch("ConfigMap", "config", data={"gone": "soon"})
    case.pod(container(script=script, volumeMounts=[*MOUNTS, mount("labels", "/labels")]), volumes=[*VOLUMES, labels])
    case.opened("up")
    case.patch("ConfigMap", "config", data={"gone": None, "added": "later"})
    write(case, "new")
    case.patch("Pod", "p", metadata={"labels": {"version": "new"}})
    yield from case.reported()


@scenario
def pod_waits_for_missing_sources(case: Case) -> Observations:
    case.create("Secret", "login", stringData={"other": "x"})
    case.pod(container(script=report(value="echo $A"), env=ENV[:1]), name="variable")
    case.pod(container(script=report(value="echo $B"), env=ENV[1:]), name="key")
    case.pod(container(script=report(value="cat /config/K"), volumeMounts=MOUNTS[:1]), volumes=VOLUMES[:1])
    yield "missing ConfigMap", case.stuck(name="variable")
    yield "missing key", case.stuck(name="key")
    yield "event", case.event("FailedMount")
    yield "state", state(case.status("a status", lambda _: True)["state"])
    case.create("ConfigMap", "config", data={"K": "late"})
    case.patch("Secret", "login", stringData={"K": "late"})
    for name in ("variable", "key", "p"):
        yield from case.reported(name=name)


@scenario
def variables(case: Case) -> Observations:
    case.create("ConfigMap", "config", data={"V_K": "config", "V_BOTH": "config", "V.dot-ted": "1", "V_REF": "$(V_K)"})
    case.create("Secret", "login", stringData={"V_BOTH": "secret", "V_OWN": "secret"})
    fields = ["metadata.name", "metadata.namespace", "metadata.labels['app']", "metadata.annotations['none']"]
    fields += ["spec.serviceAccountName"]
    amounts = [("limits.cpu", "1m"), ("requests.cpu", "1"), ("limits.memory", "1Mi"), ("requests.memory", "1")]
    env = [
        {"name": "V_OWN", "value": "own"},
        {"name": "V_EXPANDED", "value": "$(V_K) $$(V_K) $(V_LATER) $(V_NONE) $V_K $( $$"},
        {"name": "V_LATER", "value": "first"},
        {"name": "V_LATER", "value": "$(V_LATER) second"},
        {"name": "V_EMPTY"},
        from_key("V_NO_MAP", "configMap", "none", "K", optional=True),
        from_key("V_NO_KEY", "secret", "login", "none", optional=True),
        *(
            {"name": f"V_FIELD{n}", "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": path}}}
            for n, path in enumerate(fields)
        ),
        *(
            {"name": f"V_AMOUNT{n}", "valueFrom": {"resourceFieldRef": {"resource": name, "divisor": divisor}}}
            for n, (name, divisor) in enumerate(amounts)
        ),
        *(
            {"name": path.split(".")[1], "valueFrom": {"fieldRef": {"fieldPath": path}}}
            for path in ("status.podIP", "status.podIPs", "status.hostIP", "spec.nodeName", "metadata.uid")
        ),
    ]
    env_from = [
        {"configMapRef": {"name": "config"}},
        {"secretRef": {"name": "login"}},
        {"configMapRef": {"name": "none", "optional": True}},
        {"secretRef": {"name": "none", "optional": True}},
    ]
    script = report(
        variables="tr '\\0' '\\n' </proc/1/environ | grep ^V | sort",
        arguments='printf "[%s]" "$0" "$@"',
        usual="echo $HOME $HOSTNAME; pwd",
    )
    script = f"echo $podIP $podIPs $hostIP $nodeName $uid >/t/identity; {script}"
    resources = {"limits": {"cpu": "1500m", "memory": "100Mi"}, "requests": {"cpu": "10m", "memory": "8M"}}
    arguments = ["$(V_OWN)", "$$(V_OWN)", "$(V_NONE)", "", "two words"]
    case.pod(container(script=f"{script}; {IDLE}", args=arguments, env=env, envFrom=env_from, resources=resources))
    yield from case.reported()
    pod = case.ready()
    status = pod["status"]
    identity = [status["podIP"], status["podIP"], status["hostIP"], pod["spec"]["nodeName"], pod["metadata"]["uid"]]
    yield "addresses, node and uid are the pod's", case.journal(name="identity") == [" ".join(identity)]
    yield "status", summary(pod)


@scenario
def service_links_and_tokens(case: Case) -> Observations:
    case.create("Service", "my-db", spec={"ports": [{"name": "sql", "port": 5432}]})
    case.create("Service", "headless", spec={"clusterIP": "None", "ports": [{"port": 1}]})
    case.create("ServiceAccount", "robot")
    script = report(
        links="env | grep -E '^(MY_DB|HEADLESS|KUBERNETES)' | cut -d= -f1 | sort",
        token="ls /var/run/secrets/kubernetes.io/serviceaccount 2>/dev/null",
    )
    case.pod(container(script=script), name="off", enableServiceLinks=False, automountServiceAccountToken=False)
    yield from case.reported(name="off")
    case.pod(container(script=script), serviceAccountName="robot", serviceAccount="robot")
    yield from case.reported()
