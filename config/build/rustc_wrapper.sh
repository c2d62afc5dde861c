#!/bin/sh
# Compiles test programs without optimization. Cargo runs it in place of rustc for the crates of the workspace.
#
# The unit tests of a crate compile all its code a second time, and optimizing that copy takes longer than it saves when the
# tests run. A profile cannot tell the two copies apart, but the flag `--test` does.
# Cargo does not rebuild after a change to this file: delete the build directory.

# The parser's limit on nesting is meant for the stack frames of optimized code, and a test reaches that limit.
[ "${CARGO_PKG_NAME:-}" != cel ] || exec "$@"

for argument; do
  if [ "$argument" = --test ]; then
    # The last level counts. At level 0, rustc would switch on the debug assertions that the profile leaves off.
    exec "$@" -C opt-level=0 -C debug-assertions=off
  fi
done
exec "$@"
