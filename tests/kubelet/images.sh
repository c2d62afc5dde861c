#!/usr/bin/env bash
# Loads the image of the scenarios into the local engine, unless it is there: Debian's busybox-static with all its applets.
#   images.sh [ARCHIVE [IMAGE...]]     also saves it, with a sandbox image and these images, for containerd
set -euo pipefail

IMAGE=barque-test/shell:1

load() { # TAG CHANGE
  docker image inspect "$1" >/dev/null 2>&1 && return
  local root applet
  root=$(mktemp -d)
  chmod 755 "$root"
  mkdir "$root"/{bin,etc,root,var}
  mkdir -m 1777 "$root/tmp"
  cp "$(command -v busybox)" "$root/bin/busybox"
  for applet in $(busybox --list | grep -vx busybox); do ln -s busybox "$root/bin/$applet"; done
  printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n' >"$root/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$root/etc/group"
  tar -C "$root" --owner=0 --group=0 --numeric-owner -c . | docker import --change 'ENV PATH=/bin' --change "$2" - "$1" >/dev/null
  rm -r "$root"
}

load $IMAGE 'CMD ["sh"]'
docker tag $IMAGE $IMAGE-other-tag
if [ $# -gt 0 ]; then
  load $IMAGE-sandbox 'ENTRYPOINT ["sleep", "2147483647"]'
  docker save -o "$1" $IMAGE $IMAGE-other-tag $IMAGE-sandbox "${@:2}"
fi
