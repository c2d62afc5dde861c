#!/usr/bin/env bash
# Runs a command beside the control plane of a real Kubernetes, in namespaces without a route out. Needs root.
#   kubernetes.sh PROGRAMS SUITE COMMAND...     PROGRAMS: the directory with kube-apiserver and the others
# There is no kubelet: Nodes are only objects. The command gets KUBECONFIG, and the components' logs in the directory KUBERNETES_LOGS.
set -euo pipefail

# shellcheck source=tests/tools/kubernetes_functions.sh
. "$(dirname "$0")/../tools/kubernetes_functions.sh"

ADDRESS=10.244.0.1
UNTHROTTLED=(--kube-api-qps 5000 --kube-api-burst 5000)
# Enabled by default in the API level that Barque serves.
NEWER_DEFAULTS=(--feature-gates DeploymentReplicaSetTerminatingReplicas=true)
# The other kinds, fields and rules of validation of that level.
NEWER_FIELDS=(
  ClusterTrustBundle ClusterTrustBundleProjection ContainerRestartRules DRAConsumableCapacity DRADeviceBindingConditions DRADeviceTaints
  DRAExtendedResource DRAPartitionableDevices EnvFiles HostnameOverride HPAConfigurableTolerance HPAScaleToZero ImageVolume
  MaxUnavailableStatefulSet MutableCSINodeAllocatableCount MutatingAdmissionPolicy PodCertificateRequest RelaxedServiceNameValidation
  ResourceHealthStatus StrictIPCIDRValidation
)
NEWER_KINDS=admissionregistration.k8s.io/v1beta1,certificates.k8s.io/v1beta1,certificates.k8s.io/v1alpha1,resource.k8s.io/v1alpha3

serve() { # PROGRAMS SUITE
  ip link set lo up
  ip address add $ADDRESS/32 dev lo
  write_credentials $ADDRESS
  if [ "$2" = scheduler ]; then
    start_api_server "$1" $ADDRESS --disable-admission-plugins RuntimeClass,ServiceAccount,TaintNodesByCondition,StorageObjectInUseProtection
    await kubectl get --raw /readyz
    # The suite starts the scheduler itself.
  elif [ "$2" = tokens ]; then
    # The suite starts the API server itself, after its OIDC provider.
    start_etcd
  elif [ "$2" = fields ]; then
    start_api_server "$1" $ADDRESS "${NEWER_DEFAULTS[@]}" --feature-gates "$(printf '%s=true,' "${NEWER_FIELDS[@]}")" \
      --runtime-config $NEWER_KINDS --disable-admission-plugins TaintNodesByCondition \
      --default-not-ready-toleration-seconds 2 --default-unreachable-toleration-seconds 2
    await kubectl get --raw /readyz
  elif [ "$2" = controllers ]; then
    # The address of the suite's metrics server.
    ip address add 192.0.2.10/32 dev lo
    # Without Events, a cluster whose controllers have settled writes nothing. The suite binds pods itself.
    start_api_server "$1" $ADDRESS --enable-aggregator-routing --runtime-config /v1/events=false,events.k8s.io/v1=false \
      "${NEWER_DEFAULTS[@]}"
    await kubectl get --raw /readyz
    start_controllers "$1" "${UNTHROTTLED[@]}" --node-monitor-grace-period 10h --node-startup-grace-period 10h \
      --horizontal-pod-autoscaler-sync-period 2s "${NEWER_DEFAULTS[@]}"
    await kubectl get serviceaccount default
  else
    start_api_server "$1" $ADDRESS "${NEWER_DEFAULTS[@]}" --feature-gates MaxUnavailableStatefulSet=true
    await kubectl get --raw /readyz
    start_scheduler "$1" "${UNTHROTTLED[@]}"
    start_controllers "$1" "${UNTHROTTLED[@]}" --node-monitor-grace-period 10h --node-startup-grace-period 10h "${NEWER_DEFAULTS[@]}"
    await kubectl get serviceaccount default
  fi
}

[ $# -ge 3 ] || fail "usage: kubernetes.sh PROGRAMS SUITE COMMAND..."
if [ $$ = 1 ] && [ -n "${KUBERNETES_LOGS:-}" ]; then
  export KUBECONFIG=$KUBERNETES_LOGS/kubeconfig KUBECACHEDIR=$KUBERNETES_LOGS/cache GOGC=400
  (cd "$KUBERNETES_LOGS"; serve "$1" "$2")
  KUBERNETES_PROGRAMS=$1 "${@:3}"
else
  [ "$(id -u)" = 0 ] || fail "creating namespaces needs root"
  KUBERNETES_LOGS=$(mktemp -d)
  export KUBERNETES_LOGS
  trap 'rm -rf "$KUBERNETES_LOGS"' EXIT
  unshare --net --pid --fork --kill-child --mount-proc "$BASH" "$0" "$(realpath "$1")" "${@:2}"
fi
