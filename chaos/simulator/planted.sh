#!/usr/bin/env bash
# Plants each bug of planted/ in turn, and requires random seeds to find it. It changes the sources, so `make simulate`
# runs it in the build tree.
#   planted.sh PATTERN BUILD_COMMAND...
set -euo pipefail

SEEDS=2000
pattern=$1
shift
simulator=$CARGO_TARGET_DIR/debug/simulator
from=${FROM:-$((RANDOM * 32768))}
log=$(mktemp)
unpatched=$(mktemp -p "$CARGO_TARGET_DIR")
trap 'rm -f "$log" "$unpatched"' EXIT
"$@" --quiet
install "$simulator" "$unpatched"
missed=0
count=0

for patch in chaos/simulator/planted/*"$pattern"*.patch; do
  [ -e "$patch" ] || { echo "planted: no patch in chaos/simulator/planted has '$pattern' in its name" >&2; exit 2; }
  git apply "$patch"
  "$@" --quiet
  # A line `Scope: control` asks for seeds of the control plane.
  scope=$(sed -n 's/^Scope: //p' "$patch")
  "$simulator" search --scope "${scope:-log}" --from "$from" --seeds "$SEEDS" --minutes 600 --no-shrink >"$log" || true
  git apply --reverse "$patch"
  count=$((count + 1))
  # The line `Breaks: ...` of a patch names the invariants that it can break.
  invariants=$(sed -n 's/^Breaks: //p' "$patch" | sed 's/, /|/g')
  if found=$(grep -m 1 -E "^seed c?[0-9]+: ($invariants):" "$log"); then
    seed=${found%%:*}
    "$unpatched" replay "${seed#seed }" --trace off >"$log" || { echo "planted: $seed also fails without $patch" >&2; exit 1; }
    printf 'found  %-34s after %4d seeds: %s\n' "$(basename "$patch" .patch)" $((${seed//[^0-9]/} - from + 1)) "${found:0:140}"
  else
    printf 'MISSED %s\n' "$(basename "$patch" .patch)"
    cat "$log"
    missed=$((missed + 1))
  fi
done
echo "$((count - missed)) of $count planted bugs were found"
[ "$missed" = 0 ]
