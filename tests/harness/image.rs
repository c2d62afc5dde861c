//! The container images of the tests. `config/build/images.sh` builds them from packages, without a registry.

use std::process::Command;

use crate::Error;
use crate::fixture::run;

/// A static busybox: a shell and the small programs that tests run.
pub const IMAGE: &str = "barque-test/busybox:2";

/// Debian's nginx: serves `/var/www/html` on port 80 and logs to its standard output.
pub const NGINX_IMAGE: &str = "barque-test/nginx:1";

/// Debian's PostgreSQL, for the user 999.
pub const POSTGRES_IMAGE: &str = "barque-test/postgres:1";

/// conda-forge's Traefik, in the version that `barque ingress enable` pins.
pub const TRAEFIK_IMAGE: &str = "barque-test/traefik:3.7.1";

/// Debian's syslog-ng with its Kubernetes source.
pub const SYSLOG_NG_IMAGE: &str = "barque-test/syslog-ng:1";

/// Loads [`IMAGE`] unless the engine has it.
///
/// # Errors
/// [`Error::Command`] without an engine, or without the packages that `tests/tools/install.sh test` downloads.
pub fn ensure_image() -> Result<(), Error> {
    ensure("busybox")
}

/// Loads [`NGINX_IMAGE`] unless the engine has it.
///
/// # Errors
/// As [`ensure_image`].
pub fn ensure_nginx_image() -> Result<(), Error> {
    ensure("nginx")
}

/// Loads [`POSTGRES_IMAGE`] unless the engine has it.
///
/// # Errors
/// As [`ensure_image`].
pub fn ensure_postgres_image() -> Result<(), Error> {
    ensure("postgres")
}

/// Loads [`TRAEFIK_IMAGE`] unless the engine has it.
///
/// # Errors
/// As [`ensure_image`].
pub fn ensure_traefik_image() -> Result<(), Error> {
    ensure("traefik")
}

/// Loads [`SYSLOG_NG_IMAGE`] unless the engine has it.
///
/// # Errors
/// As [`ensure_image`].
pub fn ensure_syslog_ng_image() -> Result<(), Error> {
    ensure("syslog-ng")
}

fn ensure(name: &str) -> Result<(), Error> {
    run(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/build/images.sh")).arg(name)).map(drop)
}
