"""How containers start in order, end, and restart."""

from harness import (
    IDLE,
    IMAGE,
    Case,
    Json,
    Observations,
    container,
    gate,
    note,
    on_term,
    scenario,
    shell,
    sidecar,
    state,
    statuses,
    summary,
)


def slow_to_stop(name: str) -> str:
    return on_term(f"{note(f'{name} TERM')}; sleep 1; {note(f'{name} exit')}; exit 0", name)


@scenario
def sidecars_stop_last_and_in_reverse(case: Case) -> Observations:
    sidecars = [sidecar(name, slow_to_stop(name)) for name in ("first", "second")]
    case.pod(container(script=slow_to_stop("c")), initContainers=sidecars)
    case.opened("first-up", "second-up", "c-up")
    yield "running", summary(case.ready())
    case.delete()
    yield "status", summary(case.finished())
    yield "order", case.journal()


@scenario
def sidecars_of_a_finished_pod_stop_in_reverse(case: Case) -> Observations:
    sidecars = [sidecar("first", on_term(f"{note('first TERM')}; exit 9", "first")), sidecar("b", slow_to_stop("b"))]
    case.pod(container(script=f"{gate('first-up')}; {gate('b-up')}"), initContainers=sidecars)
    yield "status", summary(case.finished())
    yield "order", case.journal()


@scenario
def pre_stop_of_a_sidecar_runs_at_once(case: Case) -> Observations:
    hook = {"preStop": shell(f"{note('sidecar preStop')}; touch /t/drained")}
    main = container(script=on_term(f"{gate('drained')}; {note('c exit')}; exit 0", "c"))
    case.pod(main, initContainers=[sidecar("proxy", slow_to_stop("proxy"), lifecycle=hook)])
    case.opened("proxy-up", "c-up")
    case.ready()
    case.delete()
    case.finished()
    yield "order", case.journal()


@scenario
def containers_stop_in_parallel(case: Case) -> Observations:
    def waits_for(name: str, other: str) -> Json:
        return container(name, on_term(f"touch /t/{name}; {gate(other)}; exit 0", name))

    case.pod(waits_for("a", "b"), waits_for("b", "a"))
    case.opened("a-up", "b-up")
    case.delete()
    yield "status", summary(case.finished())


@scenario
def active_deadline(case: Case) -> Observations:
    case.pod(container(script=on_term("exit 3", "c"), lifecycle={"preStop": shell(note("preStop"))}))
    case.opened("c-up")
    case.ready()
    case.patch("Pod", "p", spec={"activeDeadlineSeconds": 1})
    pod = case.finished()
    yield "status", summary(pod)
    yield "message", pod["status"].get("message")
    yield "journal", case.journal()
    yield "event", case.event("DeadlineExceeded")


@scenario
def deletion_during_initialization(case: Case) -> Observations:
    init = [container("done", "true"), container("busy", on_term("exit 4", "busy")), container("next", note("next"))]
    case.pod(container(script=note("c")), initContainers=init)
    case.opened("busy-up")
    case.running("busy")
    yield "initializing", summary(case.get())
    case.delete()
    yield "status", summary(case.finished())
    yield "journal", case.journal()


@scenario
def failed_init_container(case: Case) -> Observations:
    case.pod(initContainers=[sidecar("proxy"), container("init", "exit 2")], terminationGracePeriodSeconds=1)
    yield "status", {key: value for key, value in summary(case.finished()).items() if key != "proxy"}


@scenario
def init_container_is_retried_alone(case: Case) -> Observations:
    flaky = container("flaky", f"{note('flaky')}; [ -e /t/again ] || {{ touch /t/again; exit 1; }}")
    case.pod(initContainers=[container("once", note("once")), flaky], restartPolicy="Always")
    yield "status", summary(case.ready())
    yield "order", case.journal()


@scenario
def sidecar_restarts_whatever_the_policy(case: Case) -> Observations:
    script = f"[ -e /t/again ] || {{ {gate('c-up')}; touch /t/again; exit 0; }}; {IDLE}"
    case.pod(container(script=on_term("exit 0", "c")), initContainers=[sidecar("proxy", script)])
    case.running("proxy", restarts=1)
    yield "status", summary(case.ready())


@scenario
def exit_codes_and_messages(case: Case) -> Observations:
    case.pod(
        container("message", "printf goodbye >/dev/termination-log"),
        container("own-path", "printf elsewhere >/why; exit 1", terminationMessagePath="/why"),
        container("from-log", "echo one; echo two; exit 255", terminationMessagePolicy="FallbackToLogsOnError"),
        container("success", "echo unused", terminationMessagePolicy="FallbackToLogsOnError"),
        container("non-root", "printf mine >/dev/termination-log", securityContext={"runAsUser": 1000}),
        {"name": "missing", "image": IMAGE, "command": ["/no/such/program"]},
    )
    pod = case.finished()
    yield "status", summary(pod)
    yield (
        "messages",
        {it["name"]: it["state"]["terminated"].get("message") for it in statuses(pod) if it["name"] != "missing"},
    )


@scenario
def new_image_restarts_the_container(case: Case) -> Observations:
    script = f"{note('start')}; {on_term('exit 6', 'c')}"
    changed = container(script=script, lifecycle={"preStop": shell(note("preStop"))})
    case.pod(changed, container("other"), restartPolicy="Always")
    case.opened("c-up")
    case.ready()
    case.patch("Pod", "p", spec={"containers": [{"name": "c", "image": f"{IMAGE}-other-tag"}]})
    yield "last state", state(case.running(restarts=1)["lastState"])
    yield "status", summary(case.ready())
    yield "order", case.journal(3)


@scenario
def images_that_cannot_be_used(case: Case) -> Observations:
    absent = container("absent", image="barque-test/absent:1", imagePullPolicy="Never")
    invalid = container("invalid", image="UPPER/Case::1")
    case.pod(absent, invalid, container(), imagePullSecrets=[{"name": "none"}])
    yield "absent", case.stuck("absent")
    yield "invalid", case.stuck("invalid")["reason"]
    yield "imageID", case.running()["imageID"].partition(":")[0]
    yield "status", summary(case.get())
    yield "event", case.event("ErrImageNeverPull")
