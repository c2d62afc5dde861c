"""The macOS clients cannot be run here. These cases check what macOS requires before it starts a program."""

from fixtures.lab import Lab
from fixtures.mach_o import MachO, Signature

SYSTEM_LIBRARIES = {"/usr/lib/libSystem.B.dylib", "/usr/lib/libiconv.2.dylib", "/usr/lib/libcharset.1.dylib"}


def test_clients_are_executables_that_need_only_system_libraries(lab: Lab) -> None:
    for architecture in "arm64", "amd64":
        program = MachO(lab.release.client(f"macos-{architecture}"))
        assert program.is_executable, architecture
        assert program.architecture == architecture, program.architecture
        assert program.oldest_macos() == "13.0", program.oldest_macos()
        assert "/usr/lib/libSystem.B.dylib" in program.libraries(), program.libraries()
        assert set(program.libraries()) <= SYSTEM_LIBRARIES, program.libraries()
        assert not program.search_paths(), program.search_paths()


def test_arm64_client_has_a_valid_ad_hoc_signature(lab: Lab) -> None:
    signature = MachO(lab.release.client("macos-arm64")).signature()
    assert signature == Signature(is_ad_hoc=True, matches_file=True), signature
