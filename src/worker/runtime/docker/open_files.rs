//! The limit on a container's open files, which a pod cannot set.
//!
//! The engine's API does not show its default, but the pod's sandbox runs with it. No container gets more than that hard
//! limit, so an engine without CAP_SYS_RESOURCE can grant it, and `default-ulimits` keeps working.

use super::cgroups::process_of;
use bollard::models::ResourcesUlimits;

/// systemd's soft limit, which containers inherit since Docker 29. Too low for most servers.
const SOFT_DEFAULT: i64 = 1024;
/// The kernel's default for `fs.nr_open`.
const LIMIT_MAX: i64 = 1 << 20;
/// Below what `LimitNOFILE=infinity` gives where systemd has raised `fs.nr_open` (about 2^30). Programs that size a table
/// by the limit run out of memory with that.
const INFINITE: i64 = 1 << 29;

/// The `nofile` limit for a container in this sandbox; `None` for the engine's default.
pub(super) async fn limit(sandbox: &str, pid: Option<u32>) -> Option<ResourcesUlimits> {
    let (process, _) = process_of(sandbox, pid?).await?;
    let limit = choose(&tokio::fs::read_to_string(process.join("limits")).await.ok()?)?;
    Some(ResourcesUlimits { name: Some("nofile".to_owned()), soft: Some(limit), hard: Some(limit) })
}

/// The limit to use instead of the one in this `/proc/PID/limits`, if that is unsuitable.
fn choose(limits: &str) -> Option<i64> {
    let mut values = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?.split_whitespace();
    let (soft, hard): (i64, i64) = (values.next()?.parse().ok()?, values.next()?.parse().ok()?);
    (soft == SOFT_DEFAULT || soft >= INFINITE).then(|| hard.min(LIMIT_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extreme_inherited_nofile_limits_are_replaced() {
        for (values, expected) in [
            ("1024 524288", Some(524_288)),
            ("1024 4096", Some(4096)),
            ("1073741816 1073741816", Some(LIMIT_MAX)),
            ("1048576 1048576", None),
            ("65536 524288", None),
            ("512 524288", None),
            ("", None),
        ] {
            let limits = format!("Max processes  9  9  processes\nMax open files   {values}   files\n");
            assert_eq!(choose(&limits), expected, "{values}");
        }
    }
}
