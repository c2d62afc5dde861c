#!/usr/bin/env -S python3 -B
"""Builds the files of a release into a folder. After an interruption, the same command continues."""

import argparse
import fcntl
import fnmatch
import hashlib
import os
import platform
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import archives
import licenses
import sbom
from components import Component, linked_components
from programs import PROGRAMS, Program, ReleaseError, build_paths, cache_directory, check_paths, check_size
from sources import Sources, copy_sources
from steps import CHECKSUMS, Steps, checksums, results

CHECKOUT = Path(__file__).resolve().parents[2]
LICENSES = "THIRD-PARTY-LICENSES.txt"
TRAINING = "training.profdata"


def host_architecture() -> str:
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
    if platform.system() != "Linux" or architecture is None:
        raise ReleaseError(f"cannot build on {platform.system()} {platform.machine()}: use Linux on x86-64 or arm64")
    return architecture


def run_to_its_end(command: list[Path]) -> None:
    """Runs a script that cleans up after Ctrl-C, which `subprocess.run` would interrupt by killing it."""
    process = subprocess.Popen(command)
    try:
        status = process.wait()
    except KeyboardInterrupt:
        process.wait()
        raise
    if status != 0:
        raise subprocess.CalledProcessError(status, command)


class Release:
    """The steps of a release. Each method that takes a `folder` writes its files there."""

    def __init__(self, sources: Sources, profile: str, trainings: Path) -> None:
        self.sources = sources
        self.profile = profile
        self.trainings = trainings
        self.scripts = sources.directory / "config"

    def compile(self, arguments: list[str], commit: str | None) -> None:
        settings = {"BARQUE_COMMIT": commit} if commit else {}
        subprocess.run([str(self.scripts / "build/cross.sh"), *arguments], check=True, env=os.environ | settings)

    def build_instrumented(self, program: Program, folder: Path) -> None:
        subprocess.run([self.scripts / "package/train.sh", "--install-tools"], check=True)
        # Without the real commit, so that a commit which changes no code keeps its training.
        self.compile([program.platform, "instrumented", str(folder / program.file_name)], commit="training")

    def train(self, instrumented: Path, folder: Path) -> None:
        """Reuses the last training if program and load are the same, because a new one recompiles every crate."""
        script = self.scripts / "package/train.sh"
        digest = hashlib.sha256()
        for file in (instrumented, script, *sorted(self.scripts.glob("package/training/*"))):
            digest.update(file.read_bytes())
        kept = self.trainings / digest.hexdigest()
        if kept.exists():
            shutil.copyfile(kept, folder / TRAINING)
            return
        run_to_its_end([script, instrumented, folder / TRAINING])
        shutil.rmtree(self.trainings, ignore_errors=True)
        self.trainings.mkdir()
        os.replace(shutil.copyfile(folder / TRAINING, self.trainings / "draft"), kept)

    def is_trained(self, program: Program) -> bool:
        """Whether a program gets profile-guided optimization, for which its architecture has to run on this machine.

        The Linux client gets it only because it shares the compiled crates of the whole program.
        """
        return self.profile == "release" and program.system == "linux" and program.architecture == host_architecture()

    def build(self, program: Program, profile: str, training: Path | None, folder: Path) -> None:
        file = folder / program.file_name
        arguments = [program.platform, profile, str(file)]
        if training:
            arguments.append(str(training))
        self.compile(arguments, self.sources.commit)
        check_paths(program, file.read_bytes(), build_paths())
        if program.system == "linux":
            subprocess.run([self.scripts / "package/check_portable.sh", file], check=True)
        if profile == "release":
            check_size(program, file.stat().st_size)

    def components(self, program: Program) -> list[Component]:
        return linked_components(self.sources.directory, program)

    def write_licenses(self, program: Program, folder: Path) -> Path:
        file = folder / LICENSES
        file.write_text(licenses.text(self.components(program)), encoding="utf-8")
        return file

    def pack_client(self, program: Program, built: Path, folder: Path) -> None:
        notices = self.write_licenses(program, folder)
        name = f"barque-client-{self.sources.version}-{program.system}-{program.architecture}"
        write = archives.write_zip if program.system == "windows" else archives.write_tarball
        files = {file.name: file for file in (built, self.sources.directory / "LICENSE", notices)}
        # The client's messages cite pages of the manual by their paths in the checkout.
        for page in sorted(self.sources.directory.glob("docs/**/*.md")):
            files[str(page.relative_to(self.sources.directory))] = page
        write(folder, name, files, self.sources.time)
        notices.unlink()

    def pack_packages(self, program: Program, built: Path, host_program: Path, folder: Path) -> None:
        notices = self.write_licenses(program, folder)
        settings = {
            "SOURCE_DATE_EPOCH": str(self.sources.time),
            "BARQUE_PACKAGE_FAST": "1" if self.profile == "dev" else "",
        }
        command = [self.scripts / "package/build.sh", built, folder, notices, host_program]
        subprocess.run(command, check=True, env=os.environ | settings)
        notices.unlink()

    def describe(self, folder: Path) -> None:
        linked = {program: self.components(program) for program in PROGRAMS}
        all_components = sorted({component for components in linked.values() for component in components})
        (folder / LICENSES).write_text(licenses.text(all_components), encoding="utf-8")
        (folder / f"barque-{self.sources.version}.cdx.json").write_text(sbom.text(self.sources, linked))


def is_whole_release(programs: list[Program]) -> bool:
    return len(programs) == len(PROGRAMS)


def run_steps(release: Release, programs: list[Program], directory: Path) -> list[Path]:
    """Builds and packs the programs, and returns the files to publish."""
    # Manual pages and completions come from a program that runs here: the whole one if it is built in time, else the client.
    host = Program("linux", host_architecture(), is_client=False)
    first_packaged = next(program for program in programs if not program.is_client)
    needs_host_client = first_packaged != host
    needs_training = any(release.is_trained(program) for program in programs)
    total = 2 * len(programs) + needs_host_client + 2 * needs_training + is_whole_release(programs)
    steps = Steps(directory, release.sources.digest, total)

    built = {}
    if needs_host_client:
        client = Program("linux", host.architecture, is_client=True)
        built[host] = steps.run("build-manual-pages", partial(release.build, client, "dev", None)) / client.file_name

    training = None
    if needs_training:
        instrumented = steps.run("build-instrumented", partial(release.build_instrumented, host))
        training = steps.run("train", partial(release.train, instrumented / host.file_name)) / TRAINING

    files = []
    for program in programs:
        build = partial(release.build, program, release.profile, training if release.is_trained(program) else None)
        built[program] = steps.run(f"build-{program.platform}", build) / program.file_name
        if program.is_client:
            pack = partial(release.pack_client, program, built[program])
        else:
            pack = partial(release.pack_packages, program, built[program], built[host])
        files += results(steps.run(f"pack-{program.platform}", pack))
    if is_whole_release(programs):
        files += results(steps.run("licenses-and-sbom", release.describe))
    return files


def replaced_files(programs: list[Program]) -> list[str]:
    """Patterns for the files of any version that a build of these programs replaces."""
    patterns = []
    if is_whole_release(programs):
        patterns += [
            CHECKSUMS,
            LICENSES,
            "barque-[0-9]*.cdx.json",
            "barque-client-[0-9]*.zip",
            "barque-client-[0-9]*.tar.gz",
        ]
    for program in programs:
        if not program.is_client:
            machine = {"amd64": "x86_64", "arm64": "aarch64"}[program.architecture]
            patterns.append(f"barque_[0-9]*_{program.architecture}.deb")
            patterns.append(f"barque-[0-9]*.{machine}.rpm")
            patterns.append(f"barque-[0-9]*-linux-{program.architecture}-glibc*.tar.gz")
    return patterns


def check_folder(folder: Path, replaced: list[str]) -> None:
    """Refuses to spoil checksums that are also those of other files, such as a whole release's by a single package."""
    if not (folder / CHECKSUMS).exists():
        return
    for line in (folder / CHECKSUMS).read_text().splitlines():
        name = line.partition("  ")[2]
        if not any(fnmatch.fnmatchcase(name, pattern) for pattern in replaced):
            raise ReleaseError(
                f"{folder / CHECKSUMS} lists {name}, which is not built now: name another folder with OUT"
            )


def publish(files: list[Path], programs: list[Program], folder: Path) -> None:
    # The checksums are deleted first and written last, so a folder that has them is complete.
    for pattern in replaced_files(programs):
        for old in folder.glob(pattern):
            old.unlink()
    copies = [Path(shutil.copyfile(file, folder / file.name)) for file in files]
    if is_whole_release(programs):
        (folder / CHECKSUMS).write_text(checksums(copies, folder))
        copies.append(folder / CHECKSUMS)
    print(f"release: the files are in {folder}:")
    for file in sorted(copies):
        print(f"{file.stat().st_size / 2**20:8.1f} MiB  {file.name}")


def make_release(programs: list[Program], profile: str, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    check_folder(folder, replaced_files(programs))
    work = cache_directory("BARQUE_BUILD", "build") / "release-work" / profile
    work.mkdir(parents=True, exist_ok=True)
    with (work / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"release: waiting for another make that uses {work}", flush=True)
            fcntl.flock(lock, fcntl.LOCK_EX)
        sources = copy_sources(CHECKOUT, work / "sources")
        origin = f"commit {sources.commit}" if sources.commit else "sources without a commit"
        changes = ", WITH UNCOMMITTED CHANGES" if sources.has_uncommitted_changes else ""
        print(f"release: Barque {sources.version} from {origin}{changes}, profile {profile}", flush=True)
        release = Release(sources, profile, work / "trainings")
        publish(run_steps(release, programs, work / "steps"), programs, folder)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="where the files go, in place of those of an earlier release")
    parser.add_argument("--profile", choices=["release", "dev"], default="release", help="dev is for tests")
    parser.add_argument(
        "--packages-for", choices=["amd64", "arm64", "host"], help="only the Linux packages of this architecture"
    )
    arguments = parser.parse_args()
    try:
        programs = list(PROGRAMS)
        if arguments.packages_for:
            architecture = host_architecture() if arguments.packages_for == "host" else arguments.packages_for
            programs = [Program("linux", architecture, is_client=False)]
        make_release(programs, arguments.profile, arguments.folder.absolute())
    except subprocess.CalledProcessError as error:
        print(f"release: {Path(error.cmd[0]).name} failed; finished steps are kept for the next run", file=sys.stderr)
        return 1
    except (ReleaseError, OSError) as error:
        print(f"release: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\nrelease: interrupted; the same command continues after the finished steps", file=sys.stderr)
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
