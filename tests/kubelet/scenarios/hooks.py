"""postStart and preStop hooks."""

from harness import IDLE, Case, Observations, container, gate, note, on_term, scenario, shell, sidecar, summary

# An HTTP server that notes each request to /cgi-bin/note with its query and the header X-Hook.
SERVER = (
    "mkdir -p /tmp/www/cgi-bin; cd /tmp/www; "
    "printf '#!/bin/sh\\necho $QUERY_STRING $HTTP_X_HOOK >>/t/journal; echo; echo\\n' >cgi-bin/note; "
    "chmod +x cgi-bin/note; httpd -p 8080"
)


@scenario
def post_start_holds_back_the_next_container(case: Case) -> Observations:
    hook = shell(f"touch /t/hook; sleep 2; {gate('go')}; {note('hook')}")
    case.pod(container("proxy", lifecycle={"postStart": hook}), container("app", f"{note('app')}; {IDLE}"))
    case.opened("hook")
    yield "during the hook", summary(case.status("a status", lambda _: True, "proxy") and case.get())["proxy"]
    case.open("go")
    yield "order", case.journal(2)
    yield "status", summary(case.ready())


@scenario
def post_start_of_a_sidecar_holds_back_init_containers(case: Case) -> Observations:
    proxy = sidecar("proxy", lifecycle={"postStart": shell(f"sleep 2; {note('hook')}")})
    case.pod(container(script=note("app")), initContainers=[proxy, container("init", note("init"))])
    yield "status", summary(case.finished())
    yield "order", case.journal()


@scenario
def post_start_holds_back_probes(case: Case) -> Observations:
    hook = {"postStart": shell(f"sleep 3; {note('hook')}")}
    case.pod(container(lifecycle=hook, readinessProbe=shell(note("probe"), periodSeconds=1, timeoutSeconds=60)))
    yield "order", case.journal(2)[:2]


@scenario
def failed_post_start_stops_the_container(case: Case) -> Observations:
    hooks = {"postStart": shell(f"{gate('c-up')}; exit 3"), "preStop": shell(note("preStop"))}
    case.pod(container(script=on_term(f"{note('TERM')}; exit 7", "c"), lifecycle=hooks))
    yield "status", summary(case.finished())
    yield "order", case.journal()
    yield "event", case.event("FailedPostStartHook")


@scenario
def pre_stop_runs_before_sigterm(case: Case) -> Observations:
    hook = shell(f"sleep 1; {note('preStop $WHO')}; {note('`pwd`')}")
    env = [{"name": "WHO", "value": "me"}]
    script = on_term(f"{note('TERM')}; exit 0", "c")
    case.pod(container(script=script, lifecycle={"preStop": hook}, env=env, workingDir="/tmp"))
    case.opened("c-up")
    case.ready()
    case.delete()
    yield "status", summary(case.finished())
    yield "order", case.journal()
    yield "event", case.event("Killing")


@scenario
def failed_pre_stop_does_not_delay_sigterm(case: Case) -> Observations:
    case.pod(container(script=on_term("exit 5", "c"), lifecycle={"preStop": shell("exit 1")}))
    case.opened("c-up")
    case.ready()
    case.delete()
    yield "status", summary(case.finished())
    yield "event", case.event("FailedPreStopHook")


@scenario
def hanging_pre_stop_ends_with_the_grace_period(case: Case) -> Observations:
    hanging = container(script=on_term(":", "c"), lifecycle={"preStop": shell("sleep 3600")})
    case.pod(hanging, terminationGracePeriodSeconds=2)
    case.opened("c-up")
    case.ready()
    case.delete()
    yield "status", summary(case.finished())


@scenario
def pre_stop_does_not_run_after_an_exit(case: Case) -> Observations:
    case.pod(container(script="true", lifecycle={"preStop": shell(note("preStop"))}))
    case.finished()
    case.patch("Pod", "p", metadata={"finalizers": None})
    case.delete()
    case.until("the pod's deletion", lambda: not case.items("Pod"))
    yield "journal", case.journal()


@scenario
def http_and_sleep_hooks(case: Case) -> Observations:
    def get(query: str) -> dict[str, object]:
        headers = [{"name": "X-Hook", "value": "header"}]
        return {"httpGet": {"path": f"/cgi-bin/note?{query}", "port": 8080, "httpHeaders": headers}}

    started = shell("wget -qO- 127.0.0.1:8080/cgi-bin/note?up", periodSeconds=1, timeoutSeconds=60, failureThreshold=99)
    server = sidecar("server", f"{SERVER}; {IDLE}", startupProbe=started)
    hooked = container(lifecycle={"postStart": get("start"), "preStop": get("stop")})
    sleeper = container("sleeper", lifecycle={"postStart": {"sleep": {"seconds": 0}}})
    sleeper["lifecycle"]["preStop"] = {"sleep": {"seconds": 1}}
    case.pod(hooked, sleeper, initContainers=[server])
    case.ready()
    case.delete()
    yield "status", summary(case.finished())
    yield "requests", [line for line in case.journal() if line != "up"]
