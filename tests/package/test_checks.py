"""The refusals of the package build, and the scripts of the RPM. tests/tools/packages.rs runs these tests."""

import os
import re
import struct
import subprocess
import tempfile
import unittest
from pathlib import Path

CONFIG = Path(__file__).resolve().parents[2] / "config"
X86_64 = 62
AARCH64 = 183
KEPT_FILES = ("etc/barque/master.yaml", "var/lib/barque/master/master.json")


class InFolder(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def script(self, name: str, body: str) -> Path:
        file = self.folder / name
        file.write_text(f"#!/bin/sh\n{body}\n")
        file.chmod(0o755)
        return file


class Portability(InFolder):
    def link(self, name: str, code: str, *flags: str) -> Path:
        file = self.folder / name
        command = ["gcc", "-shared", "-nostdlib", "-fPIC", "-o", str(file), "-xc", "-", "-xnone", *flags]
        subprocess.run(command, input=code, text=True, check=True)
        return file

    def program(
        self, *flags: str, library: str = "libc.so.6", version: str = "GLIBC_2.28", machine: int = X86_64
    ) -> Path:
        """A file that needs one symbol of this version from this library, whatever this machine's libraries are."""
        versions = self.folder / "versions"
        versions.write_text(f"{version} {{ needed; }};")
        needed = self.link("needed.so", "void needed(void) {}", f"-Wl,-soname={library},--version-script={versions}")
        program = self.link("program", "void needed(void); void run(void) { needed(); }", str(needed), *flags)
        with program.open("r+b") as header:
            header.seek(18)
            header.write(struct.pack("<H", machine))
        return program

    def check(self, program: Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [CONFIG / "package/check_portable.sh", program], check=False, capture_output=True, text=True
        )

    def assert_refused(self, program: Path, reason: str) -> None:
        """The refusal comes from the script that makes packages, and before it makes any."""
        out = self.folder / "out"
        command = [CONFIG / "package/build.sh", program, out, CONFIG.parent / "LICENSE", program]
        result = subprocess.run(command, check=False, capture_output=True, text=True)
        self.assertEqual(result.returncode, 1, result.stderr)
        self.assertEqual(result.stderr.count("is not portable"), 1, result.stderr)
        self.assertIn(reason, result.stderr)
        self.assertFalse(out.exists())

    def test_glibc_and_libgcc_of_rhel_8_are_accepted(self) -> None:
        for library, version in [
            ("libc.so.6", "GLIBC_2.28"),
            ("libm.so.6", "GLIBC_2.3.4"),
            ("libgcc_s.so.1", "GCC_4.2.0"),
        ]:
            result = self.check(self.program(library=library, version=version))
            self.assertEqual((result.returncode, result.stderr), (0, ""))

    def test_other_library_is_refused(self) -> None:
        self.assert_refused(self.program(library="libstdc++.so.6"), "it needs libstdc++.so.6")

    def test_newer_symbol_is_refused(self) -> None:
        for version in ("GLIBC_2.29", "GLIBC_2.100", "GLIBC_ABI_DT_RELR", "GCC_12.0.0", "GLIBCXX_3.4"):
            self.assert_refused(self.program(version=version), f"lack: {version}\n")

    def test_rpath_and_runpath_are_refused(self) -> None:
        for tags in ("--enable-new-dtags", "--disable-new-dtags"):
            self.assert_refused(self.program(f"-Wl,-rpath,/opt/lib,{tags}"), "RPATH [/opt/lib]")

    def test_arm64_needs_segments_aligned_to_64_kib(self) -> None:
        self.assert_refused(self.program("-Wl,-z,max-page-size=16384", machine=AARCH64), "aligned to 16384 bytes")
        self.assertEqual(self.check(self.program("-Wl,-z,max-page-size=65536", machine=AARCH64)).returncode, 0)

    def test_file_that_is_no_program_is_refused(self) -> None:
        self.assertNotEqual(self.check(self.script("text", "true")).returncode, 0)


class Instructions(InFolder):
    def check(self, function: str, instruction: str) -> subprocess.CompletedProcess[str]:
        listing = self.folder / "listing"
        listing.write_text(f"<{function}>:\n\tmov\tx0, x1\n\t{instruction}\n" if function else "")
        command = [CONFIG / "build/check_armv8.sh", self.script("objdump", 'cat "$5"'), listing]
        return subprocess.run(command, check=False, capture_output=True, text=True)

    def test_extension_outside_a_guarded_function_is_refused(self) -> None:
        for name in ("aese", "pmull2", "sha256h", "crc32cx", "casal", "ldaddal", "swpl", "stadd", "ldapr"):
            result = self.check("std::vector<int>::clear()", f"{name}\tv0.1q, v1.2d, v2.2d")
            self.assertEqual(result.returncode, 1, name)
            self.assertIn(f"{name} in std::vector<int>::clear()", result.stderr)

    def test_guarded_function_and_basic_instructions_are_accepted(self) -> None:
        self.assertEqual(self.check("crc32c_arm64(unsigned int)", "pmull\tv0.1q, v1.1d, v2.1d").returncode, 0)
        for instruction in ("pmull\tv0.8h, v1.8b, v2.8b", "ldaxr\tx0, [x1]", "shadd\tv0.8b, v1.8b, v2.8b"):
            self.assertEqual(self.check("main", instruction).returncode, 0, instruction)

    def test_empty_disassembly_is_refused(self) -> None:
        self.assertEqual(self.check("", "").returncode, 1)


class RpmScripts(InFolder):
    def calls(self, section: str, versions_left: int) -> list[str]:
        """Runs a section of the spec file as RPM would, on a machine whose programs only record their calls."""
        spec = (CONFIG / "package/barque.spec").read_text()
        start, included = re.findall(rf"(?m)^%{section}\n(.*)\n%include %{{barque_scripts}}/(\w+)$", spec)[0]
        body = (CONFIG / "package" / included).read_text()
        self.assertNotIn("%", body, "RPM would expand a macro")
        for directory in ("usr/bin", "run/systemd/system"):
            (self.folder / directory).mkdir(parents=True, exist_ok=True)
        for program in ("systemctl", "barque"):
            self.script(f"usr/bin/{program}", f'echo {program} "$@"')
        # All absolute paths but /dev/null and the shell lead into this test's folder.
        body = re.sub(r"/(usr/bin|run|var|etc)/", rf"{self.folder}/\1/", body)
        for kept in KEPT_FILES:
            (self.folder / kept).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / kept).touch()
        script = self.script("script", f"{start}\n{body}")
        environment = {"PATH": f"{self.folder}/usr/bin:{os.defpath}"}
        output = subprocess.check_output([script, str(versions_left)], env=environment, text=True)
        for kept in KEPT_FILES:
            self.assertTrue((self.folder / kept).exists(), f"%{section} has deleted /{kept}")
        return output.splitlines()

    def test_installation_and_upgrade_start_and_stop_nothing(self) -> None:
        self.assertEqual(self.calls("post", 1), ["systemctl daemon-reload"])
        upgrade = self.calls("post", 2) + self.calls("preun", 1) + self.calls("postun", 1)
        self.assertEqual(upgrade, ["systemctl daemon-reload"] * 2)

    def test_removal_stops_the_services_and_deletes_no_data(self) -> None:
        expected = [
            "systemctl stop barque-maintenance",
            "systemctl stop barque-node barque-master",
            "systemctl disable barque-node barque-master",
            "barque leave --stop-only",
            "systemctl daemon-reload",
        ]
        self.assertEqual(self.calls("preun", 0) + self.calls("postun", 0), expected)
