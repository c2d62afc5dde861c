"""Startup, liveness and readiness probes."""

from typing import Any

from harness import IDLE, Case, Json, Observations, container, gate, note, on_term, scenario, shell, state, summary

OFTEN = {"periodSeconds": 1, "timeoutSeconds": 60}
FIRST_RUN_ONLY = "[ ! -e /t/again ] || exit 0"


def probe(script: str, **fields: Any) -> Json:
    return shell(script, **(OFTEN | fields))


def server(**pages: str) -> str:
    """Shell: an HTTP server on port 8080 with a CGI script for each page."""
    scripts = "".join(f"cat >cgi-bin/{name} <<'END'\n#!/bin/sh\n{text}\nEND\n" for name, text in pages.items())
    return f"mkdir -p /tmp/www/cgi-bin; cd /tmp/www\n{scripts}chmod +x cgi-bin/*; httpd -p 8080; {IDLE}"


def answer(status: str, *headers: str) -> str:
    return "printf '" + "".join(f"{line}\\r\\n" for line in (f"HTTP/1.0 {status}", *headers, "")) + "'"


@scenario
def readiness_follows_its_thresholds(case: Case) -> Observations:
    script = f"if [ -e /t/well ]; then {note('pass')}; else {note('fail')}; exit 1; fi"
    case.pod(container(readinessProbe=probe(script, successThreshold=3, failureThreshold=2, initialDelaySeconds=1)))
    case.running()
    yield "event", case.event("Unhealthy")
    yield "before", summary(case.get())
    case.open("well")
    case.ready()
    yield "three successes came first", case.journal().count("pass") >= 3
    (case.folder / "well").unlink()
    yield "after", summary(case.ready(value=False))
    yield "two failures came first", case.journal()[-2:]


@scenario
def liveness_failure_restarts_gracefully(case: Case) -> Observations:
    script = on_term(f"{note('TERM')}; touch /t/again; exit 0", "c")
    failing = probe(f"{FIRST_RUN_ONLY}; [ ! -e /t/c-up ]", failureThreshold=2)
    hooks = {"preStop": shell(note("preStop"))}
    case.pod(container(script=script, livenessProbe=failing, lifecycle=hooks), restartPolicy="Always")
    case.running(restarts=1)
    yield "status", summary(case.ready())
    yield "order", case.journal()
    yield "events", [case.event("Unhealthy"), case.event("Killing")]


@scenario
def probe_has_its_own_grace_period(case: Case) -> Observations:
    failing = probe("[ ! -e /tmp/first ]", failureThreshold=1, terminationGracePeriodSeconds=1)
    script = "[ -e /t/again ] || touch /t/again /tmp/first; sleep 3600 & wait"
    case.pod(container(script=script, livenessProbe=failing), restartPolicy="Always", terminationGracePeriodSeconds=900)
    yield "last state", state(case.running(restarts=1)["lastState"])


@scenario
def startup_probe_holds_back_the_others(case: Case) -> Observations:
    startup = probe(f"{note('startup')}; [ -e /t/go ] && {note('started')}", failureThreshold=999)
    case.pod(container(startupProbe=startup, livenessProbe=probe(note("other")), readinessProbe=probe(note("other"))))
    case.running()
    case.journal(2)
    yield "before", summary(case.get())
    case.open("go")
    yield "after", summary(case.ready())
    journal = case.journal()
    yield "probes before the start", sorted(set(journal[: journal.index("started")]))


@scenario
def only_readiness_goes_on_during_termination(case: Case) -> Observations:
    script = on_term(f"touch /t/ending; {gate('end')}; exit 0", "c")
    healthy = "[ ! -e /t/ending ]"
    case.create("Service", "s", spec={"selector": {"app": "p"}, "ports": [{"port": 80}]})
    case.pod(container(script=script, readinessProbe=probe(healthy), livenessProbe=probe(healthy, failureThreshold=1)))
    case.opened("c-up")
    case.ready()
    case.delete()

    def not_serving() -> Json | None:
        found = (each["conditions"] for it in case.items("EndpointSlice") for each in it.get("endpoints") or [])
        return next((each for each in found if each["terminating"] and not each["serving"]), None)

    yield "endpoint", case.until("an endpoint that does not serve", not_serving)
    case.open("end")
    yield "status", summary(case.finished())


@scenario
def exec_probe_expands_literal_variables(case: Case) -> Observations:
    env = [{"name": "WHO", "value": "me"}, {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
    check = probe('printf "[%s]" "$@" $POD >/t/draft; mv /t/draft /t/journal')
    check["exec"]["command"] += ["sh", "$(WHO)", "$$(WHO)", "$(NONE)", "$(POD)"]
    case.pod(container(env=env, readinessProbe=check))
    yield "arguments", case.journal(1)


@scenario
def exec_probe_is_killed_at_its_timeout(case: Case) -> Observations:
    hanging = {"exec": {"command": ["sh", "-c", "echo $$$$ >>/t/journal; exec sleep 3599"]}, "periodSeconds": 1}
    script = f"{gate('look')}; first=`head -n 1 /t/journal`; while [ -e /proc/$first ]; do sleep .2; done"
    case.pod(container(script=script, readinessProbe=hanging))
    case.journal(1)
    yield "event", case.event("Unhealthy")
    case.open("look")
    yield "the first probe's process has gone", state(case.finished()["status"]["containerStatuses"][0]["state"])


@scenario
def http_probe_requests(case: Case) -> Observations:
    record = 'echo "$HTTP_ACCEPT|${HTTP_USER_AGENT%%/*}|$HTTP_X_OWN|$HOST|$REQUEST_URI" >>/t/${QUERY_STRING%%&*}'
    page = f"case $HTTP_HOST in *:8080) HOST=address;; *) HOST=$HTTP_HOST;; esac; {record}; {answer('200 OK')}"
    headers = {"Accept": "text/own", "user-agent": "own", "X-Own": "1", "Host": "shop.example"}
    own = {"path": "cgi-bin/page?own&a=%20b", "port": "web", "scheme": "HTTP"}
    probes: Json = {
        "readinessProbe": {"httpGet": {"path": "/cgi-bin/page?usual", "port": 8080}, **OFTEN},
        "startupProbe": {
            "httpGet": {**own, "httpHeaders": [{"name": name, "value": value} for name, value in headers.items()]},
            "failureThreshold": 999,
            **OFTEN,
        },
        "livenessProbe": {"tcpSocket": {"port": "web"}, "failureThreshold": 999, **OFTEN},
    }
    case.pod(container(script=server(page=page), ports=[{"name": "web", "containerPort": 8080}], **probes))
    case.ready()
    yield "usual", case.journal(1, "usual")[0]
    yield "own", case.journal(1, "own")[0]


@scenario
def network_probe_results(case: Case) -> Observations:
    pages = {
        "status399": answer("399 Odd"),
        "status400": answer("400 Bad"),
        "tofailure": answer("302 Found", "Location: /cgi-bin/status400"),
        "elsewhere": answer("302 Found", "Location: http://other.invalid/"),
    }
    probes: Json = {name: {"httpGet": {"path": f"/cgi-bin/{name}", "port": 8080}} for name in pages}
    probes |= {"open": {"tcpSocket": {"port": 8080}}, "grpc": {"grpc": {"port": 8081, "service": "shop"}}}
    containers = [container(name, readinessProbe=each | OFTEN) for name, each in probes.items()]
    case.pod(container(script=server(**pages)), *containers)
    for name in ("status399", "elsewhere", "open"):
        case.status("ready", lambda it: it["ready"], name)
    case.running("grpc")
    yield "status", summary(case.get())
    yield "event", case.event("ProbeWarning", of="status399")


@scenario
def readiness_gates(case: Case) -> Observations:
    case.pod(readinessGates=[{"conditionType": "barque.test/open"}])
    case.status("ready", lambda it: it["ready"])
    yield "closed", summary(case.get())
    case.patch("Pod", "p/status", status={"conditions": [{"type": "barque.test/open", "status": "True"}]})
    yield "open", summary(case.ready())


@scenario
def probes_of_another_host(case: Case) -> Observations:
    case.pod(container(script=server(page=answer("200 OK"))), name="server")
    target = {"host": case.ready("server")["status"]["podIP"], "port": 8080}
    http = container(readinessProbe={"httpGet": {"path": "/cgi-bin/page", **target}, **OFTEN})
    case.pod(http, container("tcp", readinessProbe={"tcpSocket": target, **OFTEN}))
    yield "status", summary(case.ready())
