"""Which release a machine has installed and which one it runs, as seen with the machine's own tools."""

from collections.abc import Iterator
from contextlib import contextmanager

from .machine import Machine
from .site import on_each

UNITS = "barque-master barque-node"
# The program may be deleted, and a unit that is off has the process id 0.
RUNNING_RELEASES = f"""for pid in $(systemctl show -P MainPID {UNITS}); do
    [ $pid = 0 ] || /proc/$pid/exe --version | cut -d' ' -f2
done"""
# Prints the units of a trial, and transient units that still run.
LEFTOVERS = """find /run/systemd/system -maxdepth 1 -name 'barque-*.service'
systemctl list-units --plain --no-legend --state=running 'barque-*' | grep -vE '^barque-(master|node)\\.service' || true"""
CONTAINERS = "docker ps -q | xargs -r docker inspect --format '{{.Name}} {{.State.StartedAt}}' 2>/dev/null || true"


def installed_release(machine: Machine) -> str:
    return machine.out("barque --version").split()[1]


def running_releases(machine: Machine) -> set[str]:
    """The releases of the master and the agent."""
    return set(machine.out(RUNNING_RELEASES).split())


def runs(machine: Machine, release: str) -> bool:
    """Whether the master or the agent has this release. False while the machine is off."""
    return machine.is_on() and release in machine.run(RUNNING_RELEASES, check=False).stdout.split()


def assert_on_release(machines: list[Machine], release: str) -> None:
    """Asserts that the machines run this release, would run it after a reboot, and have no remains of a trial."""

    def check(machine: Machine) -> None:
        found = installed_release(machine), running_releases(machine)
        assert found == (release, {release}), f"{machine.name} has installed {found[0]} and runs {found[1]}"
        assert not (leftovers := machine.out(LEFTOVERS)), f"{machine.name} still has {leftovers}"
        for path in machine.unit(UNITS, "FragmentPath").split():
            assert path.startswith("/usr/"), f"systemd on {machine.name} uses {path}"
        if machine.succeeds("dpkg --status barque"):
            package = machine.out("dpkg-query -W -f '${Version} ${db:Status-Status}' barque; dpkg --verify barque")
            assert package == f"{release} installed", f"dpkg on {machine.name}: {package}"

    on_each(machines, check)


def service_starts(machine: Machine) -> list[str]:
    """Changes whenever the master or the agent is started."""
    return machine.unit(UNITS, "InvocationID").split()


@contextmanager
def no_service_restarts(machines: list[Machine]) -> Iterator[None]:
    before = on_each(machines, service_starts)
    yield
    restarted = [machine.name for machine, starts in zip(machines, before) if service_starts(machine) != starts]
    assert not restarted, f"services have restarted on {restarted}"


def running_containers(machines: list[Machine]) -> set[str]:
    """The name and start time of each container, except for the sandbox that an agent starts to check itself."""
    lines = "\n".join(on_each(machines, lambda machine: machine.out(CONTAINERS))).splitlines()
    return {line for line in lines if line and "self-check" not in line}
