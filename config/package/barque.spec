# The RPM of files that build.sh has laid out. It passes the macros that begin with `barque_`.

# The program may be of another architecture: nothing strips or rewrites it.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# The same program makes the same package, on any machine.
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global source_date_epoch_from_changelog 0
# SHA-256, for systems in FIPS mode.
%global _binary_filedigest_algorithm 8

Name: barque
Version: %{barque_version}
Release: 1
Summary: Container orchestrator that speaks the Kubernetes API
License: Apache-2.0
Requires: iproute, nftables
# Not `docker`: on RHEL, Podman provides that name.
Recommends: (docker-ce or moby-engine), (kubectl or kubernetes-client), ca-certificates, device-mapper, e2fsprogs, wireguard-tools
Suggests: drbd-utils

%description
Three or more masters replicate the state of the cluster; node agents run pods
on Docker. Installing starts nothing: run "barque init" on the first machine
and "barque join" on the others.

%install
cp -a "%{barque_root}/." "%{buildroot}"

# The scripts are those of the Debian package. RPM passes the number of versions that stay installed, and dpkg an action.
%post
set -- configure
%include %{barque_scripts}/postinst

%preun
if [ "$1" -eq 0 ]; then set -- remove; else set -- upgrade; fi
%include %{barque_scripts}/prerm

%postun
if [ "$1" -eq 0 ]; then set -- remove; else set -- upgrade; fi
%include %{barque_scripts}/postrm

%files
%dir /etc/barque
# These belong to packages that may not be installed.
%dir /etc/needrestart
%dir /etc/needrestart/conf.d
%dir /usr/share/bash-completion
%dir /usr/share/bash-completion/completions
%dir /usr/share/fish
%dir /usr/share/fish/vendor_completions.d
%dir /usr/share/zsh
%dir /usr/share/zsh/site-functions

%config(noreplace) /etc/needrestart/conf.d/barque.conf
/usr/bin/barque
/usr/lib/systemd/system/barque-*.service
/usr/share/bash-completion/completions/barque
/usr/share/fish/vendor_completions.d/barque.fish
/usr/share/zsh/site-functions/_barque
/usr/share/man/man1/barque*.1.gz
/usr/share/doc/barque
%license /usr/share/licenses/barque
