"""The cases of `make test-platforms`, one file for each group."""

# The order of a run. The slow guest comes last.
GROUPS = [
    "rhel",
    "arm64",
    "arm64_releases",
    "windows",
    "macos",
    "arm64_guest",
]
