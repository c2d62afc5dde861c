#!/usr/bin/env bash
# Builds container images from packages and loads them into the local Docker engine; no registry is needed.
# Images that the engine already has are skipped. `make images` builds the first two, which the tutorial uses.
# `tests/tools/install.sh test` downloads the packages of the others.
#   images.sh busybox    barque-test/busybox:2: a static shell and a few small programs
#   images.sh nginx      barque-test/nginx:1: serves /var/www/html on port 80
#   images.sh postgres   barque-test/postgres:1: runs as user 999
#   images.sh traefik    barque-test/traefik:3.7.1: conda-forge's Traefik
#   images.sh syslog-ng  barque-test/syslog-ng:1: a log collector, after `install.sh test-docker`
set -euo pipefail
umask 022

CLIENTS=${BARQUE_CLIENTS:-$HOME/.cache/barque/clients}
TRAEFIK_VERSION=3.7.1

fail() {
  printf 'images: %s\n' "$*" >&2
  exit 1
}

add_busybox() { # DIRECTORY APPLET...
  local directory=$1 applet
  shift
  [ -f /bin/busybox ] || fail "failed to find /bin/busybox: run 'apt-get install busybox-static'"
  mkdir -p "$directory"
  cp /bin/busybox "$directory/busybox"
  for applet; do ln -s busybox "$directory/$applet"; done
}

unpack() { # NAME
  local packages=("$CLIENTS/$1"/*.deb) package directory
  [ -f "${packages[0]}" ] || fail "failed to find packages in $CLIENTS/$1: run 'make images', or 'tests/tools/install.sh test' for the tests' images"
  for package in "${packages[@]}"; do dpkg-deb --extract "$package" .; done
  # Debian expects /lib and the like to be links into /usr, but some packages still install there.
  for directory in bin sbin lib lib64; do
    if [ -d "$directory" ]; then
      mkdir -p "usr/$directory"
      cp -a "$directory/." "usr/$directory"
      rm -r "$directory"
    fi
    if [ -d "usr/$directory" ]; then ln -s "usr/$directory" "$directory"; fi
  done
}

# Each of these fills the current directory, and sets the patterns to leave out and the Dockerfile instructions.
build_busybox() {
  mkdir tmp
  add_busybox bin sh sleep cat echo ls env hostname wget httpd nc true false id mkdir tar
  instructions=('CMD ["/bin/sh"]')
}

build_nginx() {
  mkdir -p run tmp var/www/html var/log/nginx var/lib/nginx etc/nginx/sites-enabled
  unpack nginx
  printf '%s\n' root:x:0:0:root:/root:/bin/sh www-data:x:33:33:www-data:/var/www:/usr/sbin/nologin >etc/passwd
  printf '%s\n' root:x:0: www-data:x:33: >etc/group
  printf '%s\n' 'server {' '    listen 80;' '    root /var/www/html;' '}' >etc/nginx/sites-enabled/site
  ln -s /dev/stdout var/log/nginx/access.log
  ln -s /dev/stderr var/log/nginx/error.log
  excluded=(./usr/share gconv)
  instructions=('CMD ["/usr/sbin/nginx", "-g", "daemon off;"]' 'EXPOSE 80')
}

build_postgres() {
  local versions
  mkdir -p tmp etc usr/bin
  unpack postgres
  add_busybox usr/bin sh cat sleep
  # The server creates its socket there.
  chmod 1777 tmp
  printf '%s\n' root:x:0:0:root:/:/bin/sh postgres:x:999:999:postgres:/tmp:/bin/sh >etc/passwd
  printf '%s\n' root:x:0: postgres:x:999: >etc/group
  versions=(usr/lib/postgresql/*/bin)
  [ -d "${versions[-1]}" ] || fail "the packages in $CLIENTS/postgres contain no server: delete that directory and run 'tests/tools/install.sh test'"
  excluded=(bitcode ./usr/share/doc ./usr/share/man ./usr/share/locale)
  instructions=("ENV PATH=/${versions[-1]}:/usr/bin" 'USER 999:999')
}

build_syslog-ng() {
  mkdir -p tmp var/lib/syslog-ng
  unpack syslog-ng
  excluded=(./usr/share/doc ./usr/share/man ./usr/share/locale gconv)
  instructions=('ENTRYPOINT ["/usr/sbin/syslog-ng", "--foreground", "--stderr", "--no-caps"]')
}

build_traefik() {
  local program=$CLIENTS/traefik-$TRAEFIK_VERSION/bin/traefik loader
  [ -f "$program" ] || fail "failed to find $program: run 'tests/tools/install.sh test' to download it"
  mkdir tmp
  cp "$program" traefik
  # It links no library, but is position-independent and so needs the dynamic loader.
  for loader in /lib*/ld-linux*; do
    if [ -f "$loader" ]; then cp --dereference --parents "$loader" .; fi
  done
  instructions=('ENTRYPOINT ["/traefik"]')
}

[ $# -gt 0 ] || fail "usage: images.sh busybox|nginx|postgres|syslog-ng|traefik..."
docker version >/dev/null || fail "failed to reach the Docker engine: run 'config/build/install.sh engine'"
# Tests call this side by side, and a second import would move the tag.
exec 8<"$0"
flock 8
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for name; do
  case "$name" in
    busybox) image=barque-test/busybox:2 ;;
    nginx | postgres | syslog-ng) image=barque-test/$name:1 ;;
    traefik) image=barque-test/traefik:$TRAEFIK_VERSION ;;
    *) fail "unknown image $name: use busybox, nginx, postgres, syslog-ng or traefik" ;;
  esac
  if docker image inspect "$image" >/dev/null 2>&1; then continue; fi
  excluded=() instructions=()
  mkdir "$work/$name"
  cd "$work/$name"
  "build_$name"
  # Not a pipe: a failed tar must not leave a truncated image behind.
  tar --owner=0 --group=0 --numeric-owner "${excluded[@]/#/--exclude=}" -cf "$work/$name.tar" .
  docker import "${instructions[@]/#/--change=}" "$work/$name.tar" "$image" >/dev/null
  echo "images: loaded $image"
done
