"""The cases of `make test-platforms`, one file for each group."""

# The order of a run. The slow guest comes last.
GROUPS: list[str] = ["windows", "macos"]
