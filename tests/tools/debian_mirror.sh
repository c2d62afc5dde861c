#!/usr/bin/env bash
# Prints the URL of the Debian mirror that this machine uses. DEBIAN_MIRROR overrides it, as other distributions need.
set -euo pipefail

if [ -n "${DEBIAN_MIRROR:-}" ]; then
  printf '%s\n' "${DEBIAN_MIRROR%/}"
  exit
fi

# apt reads both formats of its sources (one-line and deb822) and skips disabled entries. Other vendors' repositories also have
# suites named after Debian's releases, so an entry counts only if Debian is its origin.
mirrors() { # OPTION-OR-FILTER...
  # shellcheck disable=SC2016 # apt expands it
  apt-get indextargets --format '$(REPO_URI)' "$@" 'Identifier: Packages' 'Component: main'
}

mirror=$(mirrors 'Origin: Debian' 'Label: Debian' | sed -n 1p)
# Before the first `apt-get update` origins are unknown. Debian's archive is the one that has a suite RELEASE-updates.
if [ -z "$mirror" ] && [ "$(sed -n 's/^ID=//p' /etc/os-release)" = debian ]; then
  mirror=$(mirrors --no-release-info "Release: $(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)-updates" | sed -n 1p)
fi
# Debian's cloud images name a file that lists mirrors.
if [[ $mirror == mirror+file:* ]]; then
  list=${mirror#mirror+file:}
  mirror=$(awk '!/^#/ && NF { print $1; exit }' "${list%/}")
fi
if [ -z "$mirror" ]; then
  echo "failed to find a Debian mirror in the apt sources: run 'apt-get update', or set DEBIAN_MIRROR to a mirror's URL" >&2
  exit 1
fi
printf '%s\n' "${mirror%/}"
