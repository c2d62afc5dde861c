#!/usr/bin/env bash
# The first process of a machine, in new mount, PID, UTS, IPC and network namespaces: assembles its root and becomes systemd.
#   boot.sh SHARED-ROOT DIRECTORY CGROUP
set -euo pipefail
lower=$1 directory=$2 cgroup=$3
root=$directory/root

echo $$ >"$cgroup/cgroup.procs"
mount -t overlay overlay -o "lowerdir=$lower,upperdir=$directory/upper,workdir=$directory/work" "$root"
cd "$root"
# Docker cannot stack its overlays on an overlay, and a database should sync to a real file system.
[ -d "$directory/var-lib" ] || cp -a var/lib "$directory/var-lib"
mount --bind "$directory/var-lib" var/lib

# The kernel is the host's: the machine may change only what belongs to its network namespace.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
# The kernel's boot ID would survive a reboot of the machine.
cat proc/sys/kernel/random/uuid >"$directory/boot-id"
mount --bind -o ro "$directory/boot-id" proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs run

mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/{pts,shm,net}
for device in null zero full random urandom tty net/tun loop-control; do cp -a "/dev/$device" "dev/$device"; done
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
mount -t tmpfs -o mode=1777 tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
cp -a "$directory"/loop-devices/. dev/

mkdir -p mnt
pivot_root . mnt
hash -r
umount -l /mnt
mount --make-rshared /
exec unshare --cgroup sh -c 'mount -t cgroup2 cgroup2 /sys/fs/cgroup &&
  exec setpriv --bounding-set -sys_time,-sys_module env -i container=other /sbin/init'
