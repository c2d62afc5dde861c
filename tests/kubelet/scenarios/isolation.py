"""Security contexts, namespaces, names and resources."""

import socket

from harness import IDLE, IMAGE, Case, Json, Observations, container, report, scenario, state, statuses, summary

IDS = "grep -E '^(Uid|Gid|Groups)' /proc/self/status | tr -s '\\t ' ' '"
PRIVILEGES = "grep -E '^(CapEff|CapBnd|NoNewPrivs)' /proc/self/status | tr -s '\\t ' ' '"
SECCOMP = "grep ^Seccomp: /proc/self/status | cut -f2"


def cgroup(v1: str, v2: str) -> str:
    return f"cat /sys/fs/cgroup/{v1} 2>/dev/null || cut -d' ' -f1 /sys/fs/cgroup/{v2}"


@scenario
def users_and_groups(case: Case) -> Observations:
    script = report(ids=IDS, home="echo $HOME")
    own = {"runAsUser": 65534, "runAsGroup": 7, "runAsNonRoot": True}
    context = {"runAsUser": 1000, "runAsGroup": 3000, "supplementalGroups": [5, 4], "fsGroup": 6, "runAsNonRoot": True}
    context["supplementalGroupsPolicy"] = "Merge"
    case.pod(container(script=script), container("own", script, securityContext=own), securityContext=context)
    named = container(script=script, securityContext={"runAsUser": 65534})
    case.pod(named, container("root", script), name="plain")
    for name, of in (("p", "c"), ("p", "own"), ("plain", "c"), ("plain", "root")):
        yield from case.reported(of, name)


@scenario
def root_is_refused_where_forbidden(case: Case) -> Observations:
    case.pod(container(), container("zero", securityContext={"runAsUser": 0}), securityContext={"runAsNonRoot": True})
    for name in ("c", "zero"):
        waiting = case.stuck(name)
        yield name, [waiting["reason"], waiting["message"].partition(" (pod")[0]]


@scenario
def capabilities_and_file_systems(case: Case) -> Observations:
    files = "touch /x 2>/dev/null && echo writable; grep -cE ' /proc/(sys|kcore|keys) ' /proc/mounts | sed 's/[1-9]/masked/'"
    script = report(privileges=PRIVILEGES, files=files, shm="stat -f -c '%b %S' /dev/shm")
    contexts: Json = {
        "c": {"privileged": False, "procMount": "Default"},
        "hardened": {
            "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
        },
        "changed": {"capabilities": {"drop": ["chown"], "add": ["NET_ADMIN"]}},
    }
    case.pod(*(container(name, script, securityContext=context) for name, context in contexts.items()))
    for name in contexts:
        yield from case.reported(name)


@scenario
def seccomp_profiles(case: Case) -> Observations:
    script = report(mode=SECCOMP)
    own = {"seccompProfile": {"type": "Unconfined"}, "appArmorProfile": {"type": "Unconfined"}}
    context = {"seccompProfile": {"type": "RuntimeDefault"}, "appArmorProfile": {"type": "Unconfined"}}
    case.pod(container(script=script), container("own", script, securityContext=own), securityContext=context)
    case.pod(container(script=script), name="unset")
    for name, of in (("p", "c"), ("p", "own"), ("unset", "c")):
        yield from case.reported(of, name)


@scenario
def sysctls(case: Case) -> Observations:
    safe = [
        {"name": "net.ipv4.ip_local_port_range", "value": "2000 3000"},
        {"name": "kernel/shm_rmid_forced", "value": "1"},
    ]
    script = report(values="cat /proc/sys/net/ipv4/ip_local_port_range /proc/sys/kernel/shm_rmid_forced")
    case.pod(container(script=script), securityContext={"sysctls": safe})
    case.pod(name="unsafe", securityContext={"sysctls": [{"name": "net.core.somaxconn", "value": "9"}]})
    yield from case.reported()
    yield "unsafe", case.finished("unsafe")["status"]["reason"]


@scenario
def namespaces(case: Case) -> Observations:
    kinds = ("ipc", "net", "pid", "uts")
    script = f"for n in {' '.join(kinds)}; do readlink /proc/self/ns/$n; done; {IDLE}"
    pair = [container("a", script), container("b", script)]
    case.pod(*pair, hostUsers=True)
    case.pod(*pair, name="shared", shareProcessNamespace=True)
    for name in ("host", "host2"):
        case.pod(pair[0], name=name, hostNetwork=True, hostPID=True, hostIPC=True)

    def common(*containers: tuple[str, str]) -> list[str]:
        def links(name: str, of: str) -> set[str]:
            return case.until("a log", lambda: it if len(it := set(case.logs(of, name).split())) == 4 else None)

        return sorted(link.partition(":")[0] for link in set.intersection(*(links(*each) for each in containers)))

    yield "within a pod", common(("p", "a"), ("p", "b"))
    yield "with shareProcessNamespace", common(("shared", "a"), ("shared", "b"))
    yield "between pods", common(("p", "a"), ("shared", "a"))
    yield "between pods in the host's", common(("host", "a"), ("host2", "a"))
    status = case.ready("host")["status"]
    yield "the host's address", status["podIP"] == status["hostIP"]


@scenario
def host_names_and_resolver(case: Case) -> Observations:
    script = report(
        name="hostname; cat /etc/hostname; echo $HOSTNAME",
        hosts="grep -v '^#' /etc/hosts | sed \"s/^$IP/IP/\" | grep .",
        resolver="cat /etc/resolv.conf",
    )
    reader = container(script=script, env=[{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}])
    options = [{"name": "ndots", "value": "2"}]
    dns: Json = {
        "dnsPolicy": "None",
        "dnsConfig": {"nameservers": ["192.0.2.1"], "searches": ["a.test"], "options": options},
    }
    aliases = [{"ip": "192.0.2.7", "hostnames": ["one", "two.test"]}]
    case.pod(reader, hostname="db", subdomain="shop", hostAliases=aliases, **dns)
    case.pod(reader, name="full", hostname="db", subdomain="shop", setHostnameAsFQDN=True, **dns)
    yield from case.reported()
    yield from case.reported(name="full")


@scenario
def host_port(case: Case) -> Observations:
    with socket.create_server(("", 0)) as free:
        port = free.getsockname()[1]
    ports = [{"containerPort": 8080, "hostPort": port, "protocol": "TCP", "hostIP": "0.0.0.0"}]
    case.pod(container(script=f"echo hello >/tmp/index.html; httpd -p 8080 -h /tmp; touch /t/up; {IDLE}", ports=ports))
    pod = case.ready()
    case.opened("up")
    fetch = f"until wget -qO- {pod['status']['hostIP']}:{port} 2>/dev/null; do sleep .5; done"
    case.pod(container(script=report(page=fetch)), name="client", hostNetwork=True)
    yield from case.reported(name="client")
    case.pod(container(ports=ports), name="rival", nodeName=pod["spec"]["nodeName"])
    yield "a second pod on the port", case.finished("rival")["status"]["reason"]


@scenario
def limits_and_resizing(case: Case) -> Observations:
    limits = f"{cgroup('memory/memory.limit_in_bytes', 'memory.max')}; {cgroup('cpu/cpu.cfs_quota_us', 'cpu.max')}"
    amounts = {"cpu": "250m", "memory": "64Mi"}
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    resources = {"limits": amounts, "requests": amounts}
    case.pod(
        container(script=f"{report(limits=limits)}; {IDLE}", resources=resources, resizePolicy=policy),
        restartPolicy="Always",
    )
    yield from case.reported()
    # Until the status has the first resources, it cannot show that a resize is still to be applied.
    case.running()

    def is_resized(status: Json) -> bool:
        return bool(status["resources"]["limits"] == amounts)

    for change, restarts in (({"cpu": "300m"}, 0), ({"memory": "96Mi"}, 1)):
        amounts = amounts | change
        resized = {"name": "c", "resources": {"limits": amounts, "requests": amounts}}
        case.patch("Pod", "p/resize", spec={"containers": [resized]})
        case.status("resized", is_resized)
        case.running(restarts=restarts)
        yield f"after {change}", case.until("exec", lambda: case.kubectl("exec", "p", "--", "sh", "-c", limits)[1])
    yield "class", case.get()["status"]["qosClass"]


@scenario
def image_command_and_arguments(case: Case) -> Observations:
    case.pod({"name": "c", "image": IMAGE}, {"name": "arguments", "image": IMAGE, "args": ["echo", "instead"]})
    pod = case.finished()
    yield "states", [state(each["state"]) for each in statuses(pod)]
    yield "log", case.logs("arguments")
    yield "status", summary(pod)
    yield "events", {reason: case.event(reason)["type"] for reason in ("Scheduled", "Pulled", "Created", "Started")}
