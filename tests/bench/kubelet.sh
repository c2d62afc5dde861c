#!/usr/bin/env bash
# Prints the milliseconds from the creation of a Deployment until a kubelet has all its pods ready. Needs root and cgroup v1.
#   kubelet.sh PROGRAMS IMAGE DEPLOYMENT REPLICAS SECONDS     DEPLOYMENT: its JSON; SECONDS: the deadline
set -euo pipefail

measure() { # DEPLOYMENT REPLICAS SECONDS
  local name start
  kubectl wait --for create serviceaccount/default configmap/kube-root-ca.crt >/dev/null
  name=$(kubectl create -o name -f - <<<"$1")
  start=$(date +%s%3N)
  kubectl wait "$name" --for "jsonpath={.status.readyReplicas}=$2" --timeout "$3s" >/dev/null
  echo $(($(date +%s%3N) - start))
}

tests=$(dirname "$0")/..
archive=$(mktemp)
trap 'rm -f "$archive"' EXIT
"$tests/tools/install.sh" kubernetes >&2
"$tests/kubelet/images.sh" "$archive" "$2"
export -f measure
PATH=$1:$PATH "$tests/kubelet/kubernetes.sh" "$1" "$archive" bash -ec 'measure "$@"' measure "${@:3}"
