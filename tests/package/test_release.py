"""config/package/release.py in a small checkout whose compiler is a script. tests/tools/packages.rs runs these tests."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

CONFIG = Path(__file__).resolve().parents[2] / "config"
sys.path.append(str(CONFIG / "package"))

from components import crate_components, linked_crates
from programs import ReleaseError

# A "program" is the word in src/word and the commit. $HOOK runs while it is half written.
CROSS = """#!/bin/sh -e
[ "$2" = instrumented ] || echo "$1" >>"$LOG"
[ -z "$4" ] || echo "$1 by $(cat "$4")" >>"$LOG.trained"
cat "$(dirname "$0")/../../src/word" >"$3"
eval "$HOOK"
echo "$BARQUE_COMMIT" >>"$3"
"""
TRAIN = """#!/bin/sh -e
[ "$1" != --install-tools ] || exit 0
echo training >>"$LOG.trained"
eval "$TRAINING_HOOK"
echo "counts of $(head -n 1 "$1")" >"$2"
"""
PACKAGE = """#!/bin/sh
cp "$1" "$2/barque_1.0.0_$(basename "$(dirname "$1")" | cut -d- -f3).deb"
"""
OWN, OTHER = ("amd64", "arm64") if os.uname().machine == "x86_64" else ("arm64", "amd64")
COMPONENTS = "Component = object\ndef linked_components(sources, program): return []\n"


class Release(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.checkout = self.folder / "checkout"
        self.out = self.folder / "out"
        shutil.copytree(CONFIG / "package", self.checkout / "config/package")
        files = {
            "Cargo.lock": "",
            "Cargo.toml": 'workspace.package.version = "1.0.0"',
            "LICENSE": "",
            "src/word": "one\n",
            "config/build/cross.sh": CROSS,
            "config/build/in_build_tree.sh": (CONFIG / "build/in_build_tree.sh").read_text(),
            "config/package/build.sh": PACKAGE,
            "config/package/check_portable.sh": "#!/bin/sh\n",
            "config/package/components.py": COMPONENTS,
            "config/package/train.sh": TRAIN,
        }
        for name, content in files.items():
            file = self.checkout / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(content)
            file.chmod(0o755)
        self.git("init")
        self.git("add", ".")
        self.commit()

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *arguments]
        environment = {"PATH": os.environ["PATH"]}
        result = subprocess.run(command, cwd=self.checkout, env=environment, check=True, capture_output=True, text=True)
        return result.stdout

    def commit(self) -> str:
        self.git("commit", "--all", "--allow-empty", "--message=change")
        return self.git("rev-parse", "--short=12", "HEAD")

    def release(self, *options: str, hook: str = "", training_hook: str = "") -> subprocess.CompletedProcess[str]:
        (self.folder / "log").write_text("")
        (self.folder / "log.trained").write_text("")
        settings = {"BARQUE_BUILD": str(self.folder / "build"), "LOG": str(self.folder / "log"), "HOOK": hook}
        settings["TRAINING_HOOK"] = training_hook
        command = [sys.executable, "-B", str(self.checkout / "config/package/release.py"), *options, str(self.out)]
        return subprocess.run(command, env=os.environ | settings, check=False, capture_output=True, text=True)

    def built(self, *options: str, hook: str = "") -> list[str]:
        """Makes a release, and returns the platforms that were compiled for it."""
        result = self.release(*options, hook=hook)
        self.assertEqual(result.returncode, 0, result.stderr)
        if not options:
            subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=self.out, check=True)
        return (self.folder / "log").read_text().split()

    def trained(self) -> list[str]:
        """The trainings of the last release, and the builds that used one."""
        return (self.folder / "log.trained").read_text().splitlines()

    def packaged(self) -> list[str]:
        return [file.read_text() for file in self.out.glob("*.deb")]

    def test_interrupted_release_publishes_nothing_and_continues_with_the_unfinished_step(self) -> None:
        commit = self.commit()
        self.release(hook='[ "$1" != linux-arm64 ] || kill -KILL "$PPID" $$')
        self.assertEqual(list(self.out.iterdir()), [])
        self.assertEqual(self.built(), ["linux-arm64", "client-linux-arm64"])
        self.assertEqual(self.packaged(), [f"one\n{commit}"] * 2)
        self.assertEqual(len(list(self.out.iterdir())), 10)

    def test_damaged_result_of_a_finished_step_is_built_again(self) -> None:
        self.built()
        (program,) = self.folder.glob("build/release-work/release/steps/*/build-client-macos-arm64/barque")
        program.write_text("")
        self.assertEqual(self.built(), ["client-macos-arm64"])

    def test_other_commit_or_changed_file_replaces_all_results(self) -> None:
        self.built()
        (self.out / "barque-bundle-1.tar.gz").touch()
        commit = self.commit()
        self.assertLessEqual({"linux-amd64", "linux-arm64", "client-macos-arm64"}, set(self.built()))
        self.assertEqual(self.packaged(), [f"one\n{commit}"] * 2)
        (self.checkout / "src/word").write_text("two\n")
        self.assertIn("WITH UNCOMMITTED CHANGES", self.release().stdout)
        self.assertEqual(self.packaged(), [f"two\n{commit}"] * 2)
        self.assertTrue((self.out / "barque-bundle-1.tar.gz").exists())

    def test_edit_during_the_build_does_not_reach_it(self) -> None:
        commit = self.commit()
        self.built(hook=f"echo two >{self.checkout}/src/word")
        self.assertEqual(self.packaged(), [f"one\n{commit}"] * 2)

    def test_packages_of_another_architecture_get_their_manual_pages_from_a_client_of_this_one(self) -> None:
        self.assertEqual(self.built("--packages-for", OTHER), [f"client-linux-{OWN}", f"linux-{OTHER}"])
        self.assertEqual(self.built("--packages-for", "host"), [f"linux-{OWN}"])
        self.assertEqual(len(self.packaged()), 2, "the packages of the other architecture stay")

    def test_linux_programs_of_this_architecture_are_optimized_by_one_training_of_the_same_sources(self) -> None:
        self.built()
        self.assertEqual(
            self.trained(), ["training", f"linux-{OWN} by counts of one", f"client-linux-{OWN} by counts of one"]
        )
        (self.checkout / "src/word").write_text("two\n")
        self.built()
        self.assertEqual(self.trained()[:2], ["training", f"linux-{OWN} by counts of two"])

    def test_training_is_repeated_for_another_load_but_not_for_another_manual(self) -> None:
        self.built()
        (self.checkout / "docs").mkdir()
        (self.checkout / "docs/notes.txt").touch()
        self.git("add", ".")
        self.commit()
        self.built()
        self.assertEqual(self.trained()[0], f"linux-{OWN} by counts of one")
        (self.checkout / "config/package/training/shop.yaml").write_text("another load")
        self.built()
        self.assertEqual(self.trained()[0], "training")

    def test_development_programs_and_those_of_another_architecture_need_no_training(self) -> None:
        for options in (["--packages-for", OTHER], ["--profile", "dev"]):
            self.built(*options)
            self.assertEqual(self.trained(), [], options)

    def test_failed_training_ends_the_release(self) -> None:
        result = self.release(training_hook="exit 1")
        self.assertEqual((result.returncode, list(self.out.iterdir())), (1, []))
        self.assertIn("train.sh failed", result.stderr)

    def test_interrupted_training_may_take_its_time_to_clean_up(self) -> None:
        # The pause stands for stopping the cluster. Python kills a child after a quarter of a second.
        result = self.release(training_hook='kill -INT "$PPID"; sleep 1; echo stopped >>"$LOG.trained"; exit 130')
        self.assertEqual((result.returncode, self.trained()), (130, ["training", "stopped"]))

    def test_single_package_is_not_mixed_into_a_release(self) -> None:
        self.built()
        self.assertIn("name another folder", self.release("--packages-for", "host").stderr)

    def test_untracked_page_of_the_manual_counts_as_an_uncommitted_change(self) -> None:
        self.assertNotIn("UNCOMMITTED", self.release(hook="exit 1").stdout)
        (self.checkout / "docs").mkdir()
        (self.checkout / "docs/notes.txt").touch()
        self.assertIn("UNCOMMITTED", self.release(hook="exit 1").stdout)

    def test_client_comes_with_the_pages_that_its_messages_cite(self) -> None:
        (self.checkout / "docs/operate").mkdir(parents=True)
        (self.checkout / "docs/operate/upgrades.md").write_text("# Upgrades")
        self.built()
        archives = sorted(self.out.glob("barque-client-*"))
        self.assertEqual(len(archives), 5)
        for archive in archives:
            shutil.unpack_archive(archive, self.folder / archive.name)
            pages = (self.folder / archive.name).glob("*/docs/operate/upgrades.md")
            self.assertEqual([page.read_text() for page in pages], ["# Upgrades"], archive.name)

    def test_path_of_the_build_machine_is_refused(self) -> None:
        result = self.release(hook='echo "panicked at $BARQUE_BUILD/tree/src/main.rs" >>"$3"')
        self.assertEqual(result.returncode, 1)
        self.assertIn(f"contains a path of this machine: '{self.folder}/build/tree/", result.stderr)

    def test_client_of_more_than_25_mib_is_refused(self) -> None:
        result = self.release(hook='truncate --size 25M "$3"')
        self.assertEqual(result.returncode, 1)
        self.assertIn("has 25.0 MiB, and a client may have 25 MiB", result.stderr)


class Components(unittest.TestCase):
    def test_program_contains_only_the_crates_that_it_reaches(self) -> None:
        tree = "0 barque v1 (/a)\n1 store v2\n1 tls v1\n2 ring v3\n\n0 client v1 (/b)\n1 tls v1 (*)\n1 clap v4\n"
        self.assertEqual(linked_crates(tree, "client"), {"client v1", "tls v1", "ring v3", "clap v4"})

    def test_crate_needs_a_license_text(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        package = {
            "name": "sample",
            "version": "1.0.0",
            "license": "Zlib/ISC",
            "authors": [],
            "checksum": "00",
            "manifest_path": str(folder / "Cargo.toml"),
        }
        with self.assertRaisesRegex(ReleaseError, "sample has no file with its license"):
            crate_components(package)
        for name in ("LICENSE-ZLIB", "vendor/COPYING", "tests/LICENSE", "src/license.rs"):
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(name)
        (component,) = crate_components(package)
        self.assertEqual((component.license, component.texts), ("Zlib OR ISC", ("LICENSE-ZLIB", "vendor/COPYING")))
