#!/usr/bin/env bash
# Runs an instrumented program under load, and writes the profile that guides the optimization of the release program.
#   train.sh PROGRAM FILE
#   train.sh --install-tools   only installs what a training needs
#
# The load is a local cluster with simulated containers, in which kubectl deploys, updates and deletes the applications of
# training/. It differs from the loads of the benchmarks on purpose: their gains should hold for other users too.
set -euo pipefail

HERE=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=config/build/install_functions.sh
. "$HERE/../build/install_functions.sh"
# shellcheck source=config/build/toolchains/rust.sh
. "$HERE/../build/toolchains/rust.sh"

PATH=$PATH:${BARQUE_BIN:-$HOME/.cache/barque/bin}
command -v kubectl >/dev/null || "$HERE/../build/install.sh" up
command -v kubectl >/dev/null || { say "the training of the release program needs kubectl: install it, then repeat"; exit 1; }
use_llvm_profdata
if [ "${1:-}" = --install-tools ]; then exit 0; fi

[ $# -eq 2 ] || { say "usage: train.sh PROGRAM FILE"; exit 2; }
PROGRAM=$(realpath "$1")
OUT=$2

NODES=40
TEAMS=(north south east west)
SHOPS_PER_TEAM=6
SETTINGS_PER_TEAM=1500
WORKERS_PER_TEAM=300
TIMEOUT=10m

WORK=$(mktemp -d)
export KUBECONFIG=$WORK/cluster/kubeconfig KUBECACHEDIR=$WORK/cache
# Each process adds its counts to this file when it exits. A killed process adds nothing.
export LLVM_PROFILE_FILE=$WORK/counts/%m.profraw

# The hollow nodes and the watches.
background=()

stop_processes() {
  local pid
  for pid in "${background[@]}"; do
    kill "$pid" 2>/dev/null || true
    wait "$pid" || true
  done
  background=()
  if [ -d "$WORK/cluster" ]; then "$PROGRAM" down --dir "$WORK/cluster" >"$WORK/down.log" 2>&1; fi
}

clean_up() {
  local status=$?
  stop_processes || true
  if [ "$status" -eq 0 ]; then
    rm -rf "$WORK"
  else
    say "the training has failed; the cluster's logs are in $WORK"
  fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM HUP

# Fails if a part of the load has failed, so that its code would be missing from the profile.
stop_cluster() {
  local pid
  for pid in "${background[@]}"; do
    if ! kill -0 "$pid" 2>/dev/null && ! wait "$pid"; then
      say "a watch or the hollow nodes failed: see watches.log and hollow.log"
      exit 1
    fi
  done
  stop_processes
}

start_cluster() {
  # Long election timeouts, because the instrumented program is slow.
  "$PROGRAM" up --dir "$WORK/cluster" --nodes 1 --runtime sim --detach \
    --timers '{electionMsMin: 1000, electionMsMax: 2000}' >"$WORK/up.log" 2>&1
  "$PROGRAM" hollow --nodes "$NODES" --no-taint --keep-nodes >>"$WORK/hollow.log" 2>&1 &
  background+=($!)
  start_watches
}

# Watches like those of operators, and of the routers that simulated nodes lack.
start_watches() {
  local path
  for path in \
    'api/v1/pods?watch=1' \
    'api/v1/configmaps?watch=1&labelSelector=kind=setting' \
    'api/v1/services?watch=1&barqueCompact=1' \
    'api/v1/nodes?watch=1&barqueCompact=1' \
    'apis/discovery.k8s.io/v1/endpointslices?watch=1&barqueCompact=1'; do
    for _ in 1 2 3; do
      kubectl get --raw "/$path" >/dev/null 2>>"$WORK/watches.log" &
      background+=($!)
    done
  done
}

# Runs a function for all teams at once, and fails after all calls have ended if one has failed.
for_each_team() { # FUNCTION ARGUMENT...
  local team pid
  local calls=()
  local status=0
  for team in "${TEAMS[@]}"; do
    "$1" "$team" "${@:2}" >/dev/null &
    calls+=($!)
  done
  for pid in "${calls[@]}"; do
    wait "$pid" || status=$?
  done
  return "$status"
}

# Prints a manifest of training/ several times, each with its own number.
manifests() { # NAME COUNT RELEASE
  local template number
  template=$(<"$HERE/training/$1.yaml")
  template=${template//RELEASE/$3}
  for number in $(seq "$2"); do
    printf -- '---\n%s\n' "${template//NUMBER/$number}"
  done
}

# Runs a kubectl command on the manifests of the standard input. With validation, kubectl would parse the API's schemas
# once for each object.
send() { # COMMAND TEAM FLAG...
  kubectl "$1" --namespace "$2" "${@:3}" --validate=false --filename -
}

create_team() { # TEAM
  kubectl create namespace "$1"
  kubectl apply --namespace "$1" --filename "$HERE/training/team.yaml"
}

deploy_shops() { # TEAM RELEASE
  local flags=()
  # Half of the teams use server-side apply.
  if [[ $1 == north || $1 == south ]]; then flags+=(--server-side); fi
  manifests shop "$SHOPS_PER_TEAM" "$2" | send apply "$1" "${flags[@]}"
  kubectl rollout status deployments --namespace "$1" --timeout "$TIMEOUT"
  kubectl get all,events --namespace "$1" --output wide
  kubectl get pods --namespace "$1" --selector app=shop-1 --output json
}

# The pods of the shops are few and have constraints, so they leave out large batches and the scheduler's shortest path.
start_workers() { # TEAM
  kubectl create deployment workers --namespace "$1" --image worker:1 --replicas "$WORKERS_PER_TEAM"
  kubectl rollout status deployment/workers --namespace "$1" --timeout "$TIMEOUT"
}

edit_settings() { # TEAM
  manifests setting "$SETTINGS_PER_TEAM" 1 | send create "$1"
  manifests setting $((SETTINGS_PER_TEAM / 3)) 2 | send replace "$1"
  manifests setting $((SETTINGS_PER_TEAM / 3)) 2 | kubectl get --namespace "$1" --output name --filename -
}

delete_team() { # TEAM
  kubectl delete namespace "$1" --timeout "$TIMEOUT"
}

say "training: starting a cluster"
start_cluster
for_each_team create_team
for release in 1 2 3; do
  say "training: release $release of the applications"
  for_each_team deploy_shops "$release"
done
say "training: starting many equal pods"
for_each_team start_workers
say "training: writing and reading small objects"
for_each_team edit_settings
say "training: restarting the cluster"
stop_cluster
start_cluster
for_each_team deploy_shops 4
say "training: deleting the applications"
for_each_team delete_team
stop_cluster
# A sparse profile omits the functions that never ran, such as those of backups. They would otherwise be optimized for size.
"$LLVM_PROFDATA" merge --sparse --output "$OUT" "$WORK"/counts/*.profraw
