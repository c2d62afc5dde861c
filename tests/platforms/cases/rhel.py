"""The x86-64 programs and the RPM with the libraries of RHEL 8 and 9."""

import os
import re
from pathlib import Path

from fixtures.client import assert_client_works
from fixtures.lab import Lab
from fixtures.master import Master
from fixtures.rhel import RhelRoot
from fixtures.sandbox import Sandbox
from harness import root

GLIBC = {8: "2.28", 9: "2.34"}
# Stands in for systemd: it records its calls, and stops the master when it is told to.
SYSTEMCTL = """#!/bin/sh
echo "$*" >>/systemctl.calls
case "$*" in *stop*barque-master* | *--now*barque-master*)
    master=$(cat /master.pid); kill $master; while kill -0 $master 2>/dev/null; do sleep 0.1; done
esac
"""
EARLIER_SPEC = """Name: barque
Version: 0
Release: 1
Summary: an earlier version
License: Apache-2.0
AutoReqProv: no
%define __os_install_post %{nil}
%define _build_id_links none
%define _binary_payload w0.ufdio
%description
%install
install -D %{program} %{buildroot}/usr/bin/barque
%files
/usr/bin/barque
"""


def test_8_runs_a_cluster_and_the_client(lab: Lab) -> None:
    assert_cluster_and_client_run(lab, 8)


def test_9_runs_a_cluster_and_the_client(lab: Lab) -> None:
    assert_cluster_and_client_run(lab, 9)


def test_8_keeps_the_data_when_the_rpm_is_upgraded_and_removed(lab: Lab) -> None:
    assert_rpm_keeps_the_data(lab, 8)


def test_9_keeps_the_data_when_the_rpm_is_upgraded_and_removed(lab: Lab) -> None:
    assert_rpm_keeps_the_data(lab, 9)


def test_roots_refuse_programs_that_were_built_for_debian(lab: Lab) -> None:
    """Shows that the other cases can fail: with a program of Debian 13, and with release 0.4.0 if it is available."""
    programs = {"printf": root.debian() / "usr/bin/printf"}
    if released := os.environ.get("BARQUE_RELEASED"):
        sandbox = lab.sandbox()
        sandbox.run(f"xz -dc {released}/413af1b/barque.xz >barque")
        programs["barque"] = sandbox.directory / "barque"
    for release, version in GLIBC.items():
        rhel = RhelRoot(lab.sandbox(), release)
        assert f"version {version}" in rhel.sandbox.out(rhel.command("/lib64/libc.so.6"))
        for name, program in programs.items():
            refused = rhel.sandbox.run(f"{rhel.add_program(name, program)} --version", check=False)
            assert refused.status != 0, refused.output
            assert re.search(r"version `GLIBC(XX)?_[\d.]+' not found", refused.stderr), refused.output


def assert_cluster_and_client_run(lab: Lab, release: int) -> None:
    sandbox = lab.sandbox()
    rhel = RhelRoot(sandbox, release)
    program = rhel.add_program("barque", lab.release.program("amd64"))
    sandbox.start_cluster(program)
    master = sandbox.json("cat cluster/master-1/process.json")["pid"]
    assert f"{rhel.path}/usr/lib64/libc" in sandbox.out(f"cat /proc/{master}/maps")

    sandbox.run("kubectl create deployment web --image=web:1; kubectl rollout status deployment/web --timeout=120s")
    # glibc loads further libraries to resolve a name.
    by_name = sandbox.kubeconfig.read_text().replace("https://127.0.0.1:", "https://localhost:")
    assert "localhost" in by_name
    sandbox.write("by-name", by_name, "600")
    assert "Leader master-1" in sandbox.out(f"{program} status --kubeconfig by-name")

    assert_client_works(sandbox, rhel.add_program("client", lab.release.client("linux-amd64")))


def assert_rpm_keeps_the_data(lab: Lab, release: int) -> None:
    sandbox = lab.sandbox()
    rhel = RhelRoot(sandbox, release)
    package = lab.release.file("barque-*.x86_64.rpm")
    sandbox.write(f"{rhel.path}/usr/bin/systemctl", SYSTEMCTL, "755")
    (rhel.path / "run/systemd/system").mkdir(parents=True)

    def change(arguments: str) -> list[str]:
        """Runs rpm, and returns the calls of systemctl that its scripts have made."""
        calls = rhel.path / "systemctl.calls"
        calls.write_text("")
        result = rhel.rpm(f"--nodeps {arguments}")
        # A script that fails after the installation is only a warning to rpm.
        assert "failed" not in result.output, result.output
        return calls.read_text().splitlines()

    earlier = build_earlier_rpm(sandbox, package, lab.release.program("amd64"))
    assert change(f"--install {earlier}") == ["daemon-reload"]
    master = Master(sandbox, "master", rhel.command("/usr/bin/barque"), 6443)
    master.configure(dir="/var/lib/barque/master")
    master.start()
    (rhel.path / "master.pid").write_text(str(master.pid))
    master.kubectl("create secret generic kept --from-literal=password=before")

    assert set(change(f"--upgrade {package}")) == {"daemon-reload"}
    assert package.name.startswith(rhel.rpm("--query barque").stdout.strip())
    rhel.rpm("--verify --nodeps barque")
    assert sandbox.is_running(master.pid)
    master.kubectl("create configmap kept --from-literal=written=after-upgrade")

    calls = change("--erase barque")
    assert any("disable" in call and "barque-master" in call for call in calls), calls
    assert not sandbox.is_running(master.pid)
    assert not (rhel.path / "usr/bin/barque").exists()

    assert change(f"--install {package}") == ["daemon-reload"]
    master.start()
    assert master.kubectl("get secret kept -o go-template='{{.data.password|base64decode}}'") == "before"
    assert master.get("configmap kept -o json")["data"] == {"written": "after-upgrade"}


def build_earlier_rpm(sandbox: Sandbox, package: Path, program: Path) -> Path:
    """Returns an RPM with a lower version and the scripts of `package`. An upgrade runs scripts of both packages."""
    sections = r"%%post\n%{POSTIN}\n%%preun\n%{PREUN}\n%%postun\n%{POSTUN}\n"
    scripts = sandbox.out(f"rpm --query --package --queryformat '{sections}' {package}")
    sandbox.write("earlier.spec", f"{EARLIER_SPEC}{scripts}\n")
    sandbox.run(f"rpmbuild -bb --define 'program {program}' earlier.spec")
    return sandbox.directory / "rpmbuild/RPMS/x86_64/barque-0-1.x86_64.rpm"
