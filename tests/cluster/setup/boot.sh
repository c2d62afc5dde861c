#!/bin/bash
# The first process of a test host, in new namespaces: boot.sh DIRECTORY NAME BARQUE. It exits when its input is closed.
set -eu
dir=$1 name=$2 barque=$3

mkdir -p "$dir"/{run,lib,home}
mount -t tmpfs -o mode=755 run "$dir/run"
mkdir -p "$dir"/run/{bin,units,systemd/system}
touch "$dir"/run/{docker.sock,bin/barque}
mount --bind /var/run/docker.sock "$dir/run/docker.sock"
mount --bind "$barque" "$dir/run/bin/barque"
install "$(dirname "$0")/systemctl.py" "$dir/run/bin/systemctl"
# It is called often: skip version managers and site packages.
sed -i "1c #!$(python3 -c 'import sys; print(sys.executable)') -S" "$dir/run/bin/systemctl"
ln -s systemctl "$dir/run/bin/journalctl"

mkdir -m 755 "$dir/run/etc"
find /etc -mindepth 1 -maxdepth 1 ! -name barque ! -name resolv.conf -exec cp -a -t "$dir/run/etc" {} +
touch "$dir/run/etc/resolv.conf"
sed -i "/^root:/s|:/root:|:$dir/home:|" "$dir/run/etc/passwd"

mount --bind "$dir/run/etc" /etc
mount --bind "$dir/lib" /var/lib
mount -t tmpfs tmpfs /var/log
mount -t tmpfs shm /dev/shm
mount --no-mtab --rbind "$dir/run" /run
echo "$name" >/proc/sys/kernel/hostname
ip link set lo up
echo ready
cat >/dev/null
