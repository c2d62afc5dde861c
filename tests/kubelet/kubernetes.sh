#!/usr/bin/env bash
# Runs a command beside a real Kubernetes of one node: etcd, API server, scheduler, controller manager, kubelet and containerd.
#   kubernetes.sh PROGRAMS IMAGES COMMAND...     PROGRAMS: the folder with kubelet and the others; IMAGES: an archive of `docker save`
# Everything runs in namespaces of its own without a route out, and ends with the command. Needs root and cgroup v1.
set -euo pipefail

ADDRESS=10.244.0.1
SOCKET=/run/node/containerd.sock
SANDBOX=barque-test/shell:1-sandbox

# shellcheck source=tests/tools/kubernetes_functions.sh
. "$(dirname "$0")/../tools/kubernetes_functions.sh"

# Hides the machine's folders, kernel parameters and network from the node.
isolate() {
  local each
  hostname node
  mkdir -p lib log
  mount -t tmpfs tmpfs /run
  mount --bind lib /var/lib
  mount --bind log /var/log
  echo 'nameserver 127.0.0.1' >resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  for each in /proc/sys/vm /proc/sys/kernel; do mount --bind -o ro $each $each; done
  mount -o remount,bind,ro /sys
  # A kubelet sets these for the whole machine unless it finds these values.
  for each in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${each#*=}" >"sysctl-${each##*/}"
    mount --bind "sysctl-${each##*/}" "/proc/sys/${each%=*}"
  done
  mount --make-rshared /
  for each in /sys/fs/cgroup/*/; do mkdir -p "$each$CGROUP"; done
  for each in cpus mems; do cat /sys/fs/cgroup/cpuset/cpuset.$each >"/sys/fs/cgroup/cpuset/$CGROUP/cpuset.$each"; done
  ip link set lo up
  ip link add cni0 address 02:00:00:00:00:01 type bridge
  ip address add $ADDRESS/24 dev cni0
  ip link set cni0 up
}

configure() {
  write_credentials $ADDRESS
  mkdir cni
  cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
  cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
state = "/run/node"
grpc.address = "$SOCKET"
[plugins."io.containerd.internal.v1.opt"]
path = "$PWD/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$SANDBOX"
restrict_oom_score_adj = true
containerd.snapshotter = "native"
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni"}
END
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: tls.crt}}
tlsCertFile: tls.crt
tlsPrivateKeyFile: tls.key
containerRuntimeEndpoint: unix://$SOCKET
cgroupRoot: /$CGROUP
clusterDomain: cluster.local
clusterDNS: [10.96.0.10]
volumePluginDir: $PWD/plugins
failSwapOn: false
oomScoreAdj: 0
eventRecordQPS: 0
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
END
}

serve() { # PROGRAMS IMAGES
  start containerd containerd --config containerd.toml
  start_api_server "$1" $ADDRESS --kubelet-preferred-address-types InternalIP \
    --kubelet-client-certificate tls.crt --kubelet-client-key tls.key
  await ctr -a $SOCKET -n k8s.io images import --snapshotter native "$2"
  await kubectl get --raw /readyz
  start_scheduler "$1"
  start_controllers "$1"
  start kubelet "$1/kubelet" --config kubelet.yaml --kubeconfig kubeconfig --node-ip $ADDRESS
  await kubectl wait node/node --for condition=Ready
  await sh -c '[ "$(kubectl get node node -o "jsonpath=ready{.spec.taints}")" = ready ]'
}

# The processes ended with their namespace; their cgroups become removable a moment later.
clean_up() {
  for _ in $(seq 120); do
    compgen -G "/sys/fs/cgroup/*/$CGROUP" >/dev/null || break
    find /sys/fs/cgroup/*/"$CGROUP" -depth -type d -delete 2>/dev/null || sleep 0.5
  done
  rm -rf --one-file-system "$FOLDER"
}

[ $# -ge 3 ] || fail "usage: kubernetes.sh PROGRAMS IMAGES COMMAND..."
if [ $$ = 1 ] && [ -n "${CGROUP:-}" ]; then
  export KUBECONFIG=$FOLDER/kubeconfig KUBECACHEDIR=$FOLDER/cache
  (cd "$FOLDER"; isolate; configure; serve "$1" "$2")
  "${@:3}"
else
  [ "$(id -u)" = 0 ] || fail "a kubelet needs root"
  [ -d /sys/fs/cgroup/cpuset ] || fail "this setup needs cgroup v1"
  FOLDER=$(mktemp -d)
  export FOLDER CGROUP=barque-oracle-$$
  trap clean_up EXIT
  unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc "$BASH" "$0" "$(realpath "$1")" "$(realpath "$2")" "${@:3}"
fi
