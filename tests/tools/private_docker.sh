#!/usr/bin/env bash
# Runs a command beside Debian testing's Docker, which `install.sh test-docker` has unpacked.
#   private_docker.sh classic|containerd COMMAND...     the first argument selects the image store
# Everything runs in namespaces of its own without a route out, and ends with the command. The engine has its usual paths, and
# the machine's engine and /var/log are hidden. /var/lib/docker and /var/lib/containerd are two small disks. Needs root.
set -euo pipefail

PROGRAMS=${BARQUE_CLIENTS:-$HOME/.cache/barque/clients}/docker
DISK_SIZE=2G

fail() { printf 'private_docker: %s\n' "$*" >&2; exit 1; }

isolate() {
  local each
  # Copies of other tests' mounts would keep their loop devices busy.
  findmnt --list --noheadings --output TARGET | grep -E '^(/tmp/barque-|/tmp/\.tmp|/var/lib/docker/|/run/.)' |
    sort --reverse | xargs --no-run-if-empty --delimiter '\n' umount --lazy 2>/dev/null || true
  mkdir lib log
  mount -t tmpfs tmpfs /run
  mount --bind lib /var/lib
  mount --bind log /var/log
  for each in docker containerd; do
    truncate --size $DISK_SIZE $each.img
    mkfs.ext4 -q -m 0 -O ^has_journal $each.img
    mkdir /var/lib/$each
    mount -o loop,nobarrier $each.img /var/lib/$each
  done
  # A new sysfs lists the interfaces of this namespace.
  mkdir /run/cgroup
  mount --rbind /sys/fs/cgroup /run/cgroup
  umount --lazy /sys
  mount -t sysfs sysfs /sys
  mount --move /run/cgroup /sys/fs/cgroup
  mount --make-rshared /
  ip link set lo up
}

# The programs need a newer libc than the machine may have.
overlay_libc() {
  local loader libraries
  loader=$(echo "$PROGRAMS"/usr/lib/*/ld-linux*)
  libraries=${loader%/*}
  mount -t overlay overlay -o "lowerdir=$libraries:${libraries#"$PROGRAMS"}" "${libraries#"$PROGRAMS"}"
}

serve() { # USES-CONTAINERD-STORE
  cat >containerd.toml <<END
version = 3
imports = []
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime", "io.containerd.internal.v1.opt"]
END
  # A second runtime handler, which records its calls.
  printf '#!/bin/sh\necho "$*" >>/run/recorded-calls\nexec runc "$@"\n' >recorded
  chmod +x recorded
  cat >daemon.json <<END
{"containerd": "/run/containerd/containerd.sock", "features": {"containerd-snapshotter": $1},
 "exec-opts": ["native.cgroupdriver=cgroupfs"], "cgroup-parent": "/$CGROUP", "runtimes": {"recorded": {"path": "$PWD/recorded"}}}
END
  PATH=$PROGRAMS/usr/sbin:$PROGRAMS/usr/bin:$PATH
  containerd --config containerd.toml >containerd.log 2>&1 &
  await test -S /run/containerd/containerd.sock
  dockerd --config-file daemon.json >dockerd.log 2>&1 &
  await docker version
  docker info --format 'private_docker: Docker {{.ServerVersion}} with the storage driver {{.Driver}}' >&2
}

await() { # COMMAND...
  until "$@" >await.log 2>&1; do
    [ "$SECONDS" -lt 180 ] || { tail -n 5 ./*.log >&2; fail "timed out waiting for: $*"; }
    sleep 0.5
  done
}

clean_up() {
  find /sys/fs/cgroup/{,*/}"$CGROUP" -depth -type d -delete 2>/dev/null || true
  rm -rf --one-file-system "$FOLDER"
}

case "${2:+$1}" in
  classic) uses_containerd_store=false ;;
  containerd) uses_containerd_store=true ;;
  *) fail "usage: private_docker.sh classic|containerd COMMAND..." ;;
esac
if [ $$ = 1 ] && [ -n "${CGROUP:-}" ]; then
  unset DOCKER_CONTEXT
  export DOCKER_HOST=unix:///var/run/docker.sock PRIVATE_DOCKER_STORE=$1
  (cd "$FOLDER"; isolate; overlay_libc; serve $uses_containerd_store)
  "${@:2}"
else
  [ "$(id -u)" = 0 ] || fail "a Docker engine needs root"
  [ -x "$PROGRAMS/usr/sbin/dockerd" ] || fail "failed to find dockerd in $PROGRAMS: run 'tests/tools/install.sh test-docker'"
  FOLDER=$(mktemp -d)
  export FOLDER CGROUP=barque-private-docker-$$
  trap clean_up EXIT
  unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc "$BASH" "$0" "$@"
fi
