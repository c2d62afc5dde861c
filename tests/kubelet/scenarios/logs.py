"""Logs of the current and of earlier runs, and streams."""

import re

from harness import IDLE, IMAGE, ApiError, Case, Json, Observations, container, gate, scenario, state, statuses

COUNT = "echo >>/t/runs; run=`wc -l </t/runs`; echo run $run"


def log_or_error(case: Case, of: str = "c", query: str = "") -> str:
    try:
        return case.logs(of, query=query)
    except ApiError as error:
        return str(error)


@scenario
def logs_in_a_crash_loop(case: Case) -> Observations:
    case.pod(container(script=f"{COUNT}; exit $run"), restartPolicy="Always")

    def in_back_off() -> Json | None:
        before = statuses(case.get())[0]
        logs = {"current": case.logs(), "previous": case.logs(query="previous=true")}
        if state(before["state"]) != "waiting CrashLoopBackOff" or before != statuses(case.get())[0]:
            return None
        last = before["lastState"]["terminated"]["exitCode"]
        if len(case.journal(name="runs")) != last:
            # The next run has begun, and the status does not show it yet.
            return None
        return {
            "restarts": before["restartCount"] - last,
            **{key: int(log.split()[1]) - last for key, log in logs.items()},
        }

    # Which back-off is caught depends on timing, so runs are counted from the one of the last state.
    yield "relative to the last state", case.until("CrashLoopBackOff", in_back_off)
    yield "event", case.event("BackOff")


@scenario
def logs_after_a_restart(case: Case) -> Observations:
    script = f"{COUNT}; [ $run = 2 ] || {{ {gate('crash')}; exit 1; }}; {gate('end')}"
    case.pod(container(script=script), restartPolicy="OnFailure")
    case.running()
    yield "previous in the first run", log_or_error(case, query="previous=true")
    case.open("crash")
    case.running(restarts=1)
    yield "second run", [case.until("output", case.logs), case.logs(query="previous=true")]
    case.open("end")
    case.finished()
    yield "finished", case.logs()


@scenario
def logs_before_the_start(case: Case) -> Observations:
    case.pod(initContainers=[container("done", "echo ready"), container("busy")])
    case.running("busy")
    for name in ("done", "c", "unknown"):
        yield name, log_or_error(case, name)


@scenario
def log_options(case: Case) -> Observations:
    case.pod(container(script="echo one; echo; echo three; printf four"), container("errors", "echo problem >&2"))
    case.finished()
    for query in ("", "tailLines=0", "tailLines=2", "limitBytes=6", "follow=true", "sinceTime=2999-01-01T00:00:00Z"):
        yield f"?{query}", case.logs(query=query)
    yield "timestamps", re.sub(r"(?m)^\d{4}-\d\d-\d\dT[\d:]{8}\.\d{9}Z ", "TIME ", case.logs(query="timestamps=true"))
    yield "standard error", case.logs("errors")


@scenario
def standard_input_and_terminal(case: Case) -> Observations:
    once = container("once", "cat >/t/input; echo end of input", stdin=True, stdinOnce=True)
    terminal = container("terminal", "tty | cut -c1-8; echo $TERM", stdin=True, tty=True)
    case.pod(once, terminal, container("closed", "cat; echo end of input"), container())
    case.running("once")
    with case.start_kubectl("attach", "p", "-ic", "once") as attach:
        print("typed", file=attach.stdin, flush=True)
        case.journal(1, "input")
        attach.communicate(timeout=case.patience)
    for name in ("once", "terminal", "closed"):
        status = case.status("terminated", lambda it: it["state"]["terminated"], name)
        yield name, [state(status["state"]), case.logs(name).splitlines()]
    yield "input", case.journal(name="input")
    case.running()
    yield "exec", case.kubectl("exec", "p", "-ic", "c", "--", "sh", "-c", "cat; exit 42", stdin="echoed")


@scenario
def ephemeral_container(case: Case) -> Observations:
    case.pod(container(script=f": marker; touch /t/up; {IDLE}"))
    case.ready()
    command = ["sh", "-c", "grep -c marker /proc/1/cmdline; exit 3"]
    spec = {"ephemeralContainers": [{"name": "debug", "image": IMAGE, "command": command, "targetContainerName": "c"}]}
    case.patch("Pod", "p/ephemeralcontainers", spec=spec)
    yield "state", state(case.status("terminated", lambda it: it["state"]["terminated"], "debug")["state"])
    yield "sees its target", case.logs("debug")
    yield "phase", case.ready()["status"]["phase"]
