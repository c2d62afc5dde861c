#!/usr/bin/env bash
# Makes the packages of a built program, and writes them into a folder. The manual comes from docs/.
#   build.sh PROGRAM FOLDER LICENSES HOST_PROGRAM
#     A .deb, an .rpm and a tarball for /usr/local, of a portable program for any architecture. LICENSES is the file with
#     the licenses of its dependencies. HOST_PROGRAM runs on this machine, and gives version, manual pages and completions.
#   build.sh --native PROGRAM FOLDER
#     For tests: a .deb and a tarball of a program that this machine's own toolchain has built, which is not portable.
# BARQUE_PACKAGE_FAST=1 compresses quickly; BARQUE_PACKAGE_FAST=deb also makes only the .deb.
set -euo pipefail
umask 022

HERE=$(cd "$(dirname "$0")/../.." && pwd)
FAST=${BARQUE_PACKAGE_FAST:-}
# The same program makes the same packages: all files are of the time of its commit.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$HERE" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

draft=$(mktemp -d)
# shellcheck disable=SC2064 # the folder of now
trap "rm -rf '$draft'" EXIT

if [ $# -eq 3 ] && [ "$1" = --native ]; then
  NATIVE=yes
  PROGRAM=$draft/barque
  OUT=$3
  LICENSES=
  HOST_PROGRAM=$PROGRAM
  strip -o "$PROGRAM" "$2"
  GLIBC_VERSION=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
  NEEDS="glibc $GLIBC_VERSION or later, and the libstdc++ of the machine that built it"
  LIBRARIES="libc6 (>= $GLIBC_VERSION), libgcc-s1, libstdc++6"
elif [ $# -eq 4 ]; then
  NATIVE=
  PROGRAM=$1
  OUT=$2
  LICENSES=$3
  HOST_PROGRAM=$(realpath "$4")
  "$HERE/config/package/check_portable.sh" "$PROGRAM"
  # shellcheck source=config/build/toolchains/linux.sh
  . "$HERE/config/build/toolchains/linux.sh"
  NEEDS="glibc $GLIBC_VERSION or later"
  LIBRARIES="libc6 (>= $GLIBC_VERSION), libgcc-s1"
else
  echo "usage: build.sh PROGRAM FOLDER LICENSES HOST_PROGRAM, or build.sh --native PROGRAM FOLDER" >&2
  exit 2
fi

VERSION=$("$HOST_PROGRAM" --version | awk '{print $2}')
case $(LC_ALL=C readelf --file-header "$PROGRAM") in
  *X86-64*) ARCH=amd64 RPM_ARCH=x86_64 ;;
  *AArch64*) ARCH=arm64 RPM_ARCH=aarch64 ;;
  *) echo "failed to package the program: it is neither for x86-64 nor for arm64" >&2; exit 1 ;;
esac

DEB_COMPRESSION=(-Zxz) # Older releases of dpkg cannot read zstd.
RPM_COMPRESSION=w6.xzdio
GZIP_LEVEL=9
if [ -n "$FAST" ]; then
  DEB_COMPRESSION=(-Zgzip -z1)
  RPM_COMPRESSION=w1.gzdio
  GZIP_LEVEL=1
fi

"$HERE/config/manual/build.sh" "$draft/manual"

# The files that all formats have. Debian keeps the completions of zsh in a folder of its own.
lay() { # ROOT PREFIX ZSH
  local base=$1$2 unit page
  install -D "$PROGRAM" "$base/bin/barque"
  mkdir -p "$base/lib/systemd/system"
  for unit in master node; do
    sed "s|/usr/local/bin/barque|$2/bin/barque|" "$HERE/config/barque-$unit.service" >"$base/lib/systemd/system/barque-$unit.service"
  done
  mkdir -p "$base/share/man"
  "$HOST_PROGRAM" man --dir "$base/share/man/man1"
  for page in "$base"/share/man/man1/*; do gzip -9n "$page"; done
  mkdir -p "$base/share/bash-completion/completions" "$base/share/zsh/$3" "$base/share/fish/vendor_completions.d"
  "$HOST_PROGRAM" completion bash >"$base/share/bash-completion/completions/barque"
  "$HOST_PROGRAM" completion zsh >"$base/share/zsh/$3/_barque"
  "$HOST_PROGRAM" completion fish >"$base/share/fish/vendor_completions.d/barque.fish"
  install -D -m 644 -t "$base/share/doc/barque/examples" "$HERE"/config/{master,node,audit-policy,alerts,web}.yaml
  # The manual twice: for a browser, and as the text files that the program's messages cite.
  cp -r "$draft/manual" "$base/share/doc/barque/html"
  (cd "$HERE" && find docs -name '*.md' -exec install -D -m 644 {} "$base/share/doc/barque/{}" \;)
  chmod -R u=rwX,go=rX "$base/share/doc/barque/html"
  printf 'This build of Barque needs %s.\n' "$NEEDS" >"$base/share/doc/barque/REQUIREMENTS"
  [ -n "$NATIVE" ] || install -m 644 "$LICENSES" "$base/share/doc/barque/THIRD-PARTY-LICENSES.txt"
}

# The samples are no configuration yet, with names and addresses of others: /etc/barque is only the place for it.
lay_etc() { # ROOT
  mkdir -p "$1/etc/barque"
  install -D -m 644 "$HERE/config/needrestart.conf" "$1/etc/needrestart/conf.d/barque.conf"
}

debian_package() {
  local root=$draft/deb script
  lay "$root" /usr vendor-completions
  lay_etc "$root"
  mkdir "$root/DEBIAN"
  echo /etc/needrestart/conf.d/barque.conf >"$root/DEBIAN/conffiles"
  printf 'Barque is licensed under the Apache License, version 2.0:\n/usr/share/common-licenses/Apache-2.0\n' \
    >"$root/usr/share/doc/barque/copyright"
  cat >"$root/DEBIAN/control" <<CONTROL
Package: barque
Version: $VERSION
Architecture: $ARCH
Maintainer: The authors of Barque
Section: admin
Priority: optional
Depends: $LIBRARIES, iproute2, nftables
Recommends: docker.io | docker-ce, kubectl | kubernetes-client, ca-certificates, dmsetup, e2fsprogs, wireguard-tools
Suggests: drbd-utils
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f1)
Description: container orchestrator that speaks the Kubernetes API
 Three or more masters replicate the state of the cluster; node agents run pods
 on Docker. Installing starts nothing: run "barque init" on the first machine
 and "barque join" on the others.
 .
 Needs $NEEDS.
CONTROL
  for script in postinst prerm postrm; do install -m 755 "$HERE/config/package/$script" "$root/DEBIAN/$script"; done
  (cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
  dpkg-deb --root-owner-group "${DEB_COMPRESSION[@]}" --build "$root" "$OUT/barque_${VERSION}_$ARCH.deb" >/dev/null
}

rpm_package() {
  local root=$draft/rpm
  lay "$root" /usr site-functions
  lay_etc "$root"
  # RPM installs this folder even where it leaves out documentation.
  install -D -m 644 -t "$root/usr/share/licenses/barque" "$HERE/LICENSE" "$root/usr/share/doc/barque/THIRD-PARTY-LICENSES.txt"
  rpmbuild -bb --quiet --target "$RPM_ARCH-linux" --define "_topdir $draft/rpmbuild" --define "_binary_payload $RPM_COMPRESSION" \
    --define "barque_version $VERSION" --define "barque_root $root" --define "barque_scripts $HERE/config/package" \
    "$HERE/config/package/barque.spec" >/dev/null
  mv "$draft/rpmbuild/RPMS/$RPM_ARCH"/*.rpm "$OUT"
}

# Unpacked in /usr/local, everything is where systemd, man and the shells look for it.
tarball() {
  local name=barque-$VERSION-linux-$ARCH-glibc$GLIBC_VERSION
  lay "$draft/tar" /usr/local site-functions
  install -D -m 644 "$HERE/LICENSE" "$draft/tar/usr/local/share/doc/barque/LICENSE"
  # needrestart reads only /etc: docs/operate/upgrades.md says how to link this file there.
  install -D -m 644 "$HERE/config/needrestart.conf" "$draft/tar/usr/local/share/barque/needrestart.conf"
  mv "$draft/tar/usr/local" "$draft/$name"
  tar -C "$draft" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -cf - "$name" |
    gzip "-${GZIP_LEVEL}n" >"$OUT/$name.tar.gz"
}

mkdir -p "$OUT"
debian_package
[ "$FAST" != deb ] || exit 0
tarball
[ -n "$NATIVE" ] || rpm_package
