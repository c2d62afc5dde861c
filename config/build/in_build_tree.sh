#!/usr/bin/env bash
# Runs a command in the build tree: a copy of this checkout at a fixed path, with a target directory of its own.
#   in_build_tree.sh cargo build --workspace
#
# Cargo rebuilds a crate when one of its files is newer than its last build. In a fresh clone every file is, and in a second
# checkout that shares a target directory a different file may be older. The copy is updated by content, and each file that
# changes gets the current time. So Cargo rebuilds exactly what differs from the last build, whichever checkout that came from.
# A lock keeps other checkouts out until the command has ended.
set -euo pipefail

CHECKOUT=$(cd "$(dirname "$0")/../.." && pwd)
BUILD=${BARQUE_BUILD:-$HOME/.cache/barque/build}
TREE=$BUILD/tree

mkdir -p "$TREE"
exec 9>"$BUILD/lock"
if ! flock --nonblock 9; then
  echo "build: waiting for another make that uses $BUILD; set BARQUE_BUILD to build beside it" >&2
  flock 9
fi

# If the clock was set back, a changed file would look older than the last build.
touch "$BUILD/now"
if [ "$BUILD/used" -nt "$BUILD/now" ]; then
  echo "build: the clock is behind the last build in $BUILD; building everything again" >&2
  rm -rf "$BUILD/target"
fi
touch "$BUILD/used"
trap 'touch "$BUILD/used"' EXIT

# Only the project's own directories: a local cluster in the checkout has keys.
rsync --recursive --links --perms --checksum --delete --delete-excluded --force --exclude=__pycache__ \
  --include=/{.ci,chaos,config,docs,src,tests}/ --exclude='/*/' --exclude=/.git "$CHECKOUT/" "$TREE/"

# A tarball has no commit, but may be unpacked inside another repository.
if [ -e "$CHECKOUT/.git" ] && commit=$(git -C "$CHECKOUT" rev-parse --short=12 HEAD 2>/dev/null); then
  export BARQUE_COMMIT=$commit
fi
export CARGO_TARGET_DIR=$BUILD/target
export RUSTC_WORKSPACE_WRAPPER=$TREE/config/build/rustc_wrapper.sh
cd "$TREE"
# Without the lock, which a daemon that the command starts would keep.
"$@" 9>&-
