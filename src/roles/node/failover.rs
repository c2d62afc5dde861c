//! The settings of a node's failover leases.

use std::time::Duration;

use agent::FailoverOptions;
use configuration::FailoverFile;

use crate::Error;

/// The longest time that can be configured.
const SECONDS_MAX: u32 = 3600;

/// Checks the section `failover` of a configuration.
pub(crate) fn options(file: FailoverFile) -> Result<FailoverOptions, Error> {
    let defaults = FailoverOptions::default();
    let seconds = |key: &str, value: Option<u32>, least: u32, default: Duration| match value {
        None => Ok(default),
        Some(value) if (least..=SECONDS_MAX).contains(&value) => Ok(Duration::from_secs(value.into())),
        Some(value) => Err(Error::invalid(format!(
            "failover.{key}: {value} is out of range: use {least} to {SECONDS_MAX}, or leave it unset for {}",
            default.as_secs()
        ))),
    };
    Ok(FailoverOptions {
        lease: seconds("leaseSeconds", file.lease_seconds, 3, defaults.lease)?,
        grace: seconds("graceSeconds", file.grace_seconds, 0, defaults.grace)?,
        margin: seconds("marginSeconds", file.margin_seconds, 3, defaults.margin)?,
        watchdog_device: file.watchdog_device,
        ..defaults
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_failover_timings_are_rejected() {
        for (lease, margin, expected) in [
            (None, None, Ok(20)),
            (Some(3), Some(3), Ok(3)),
            (Some(0), None, Err("failover.leaseSeconds: 0 is out of range")),
            (Some(u32::MAX), None, Err("failover.leaseSeconds")),
            (None, Some(0), Err("failover.marginSeconds: 0 is out of range")),
        ] {
            let file = FailoverFile { lease_seconds: lease, margin_seconds: margin, ..FailoverFile::default() };
            match (options(file), expected) {
                (Ok(options), Ok(seconds)) => assert_eq!(options.lease.as_secs(), seconds),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (found, _) => panic!("{lease:?} {margin:?}: {found:?}"),
            }
        }
    }
}
