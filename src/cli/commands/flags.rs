//! Flags that several commands share, and parsers of their values.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::output::Output;

/// The cluster's signer issues certificates for ten minutes to a year.
const LIFE_MIN: Duration = Duration::from_mins(10);
const LIFE_MAX: Duration = Duration::from_hours(365 * 24);
/// The longest common name of a certificate.
const NAME_BYTES_MAX: usize = 64;

/// Flags shared by administrative commands.
#[derive(Debug, Args)]
pub struct AdministratorOptions {
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// Parses a duration as kubectl does (`90s`, `1h30m`), or whole days (`30d`).
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = match text.strip_suffix('d') {
        Some(days) => days.parse::<u32>().ok().map(|days| Duration::from_hours(24) * days),
        None => objects::time::parse_duration(text).ok().and_then(|duration| duration.try_into().ok()),
    };
    duration.ok_or_else(|| "use a duration such as 90s, 10m, 1h30m or 30d".into())
}

/// Parses the name of a user who gets a certificate.
pub fn user_name(name: &str) -> Result<String, String> {
    if name.starts_with("system:") {
        return Err("names that begin with `system:` are reserved for the cluster's components".into());
    }
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@+".contains(&byte));
    let rule = "use at most 64 letters, digits and the characters -_.@+, beginning with a letter or digit";
    if is_valid { Ok(name.to_owned()) } else { Err(rule.into()) }
}

/// Parses `--expires`.
pub fn certificate_life(text: &str) -> Result<Duration, String> {
    let life = duration(text)?;
    if (LIFE_MIN..=LIFE_MAX).contains(&life) { Ok(life) } else { Err("choose between 10m and 365d".into()) }
}

/// A reference to a container image.
pub fn image(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains(char::is_whitespace) || text.contains("://") {
        return Err("expected an image reference without a URL scheme, such as registry.example.com/traefik:TAG".into());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_empty_images_are_refused() {
        assert!(image("registry.example.com:5000/traefik:v3").is_ok());
        for text in ["", "traefik: v3", "https://registry.example.com/traefik"] {
            assert!(image(text).is_err(), "{text}");
        }
    }

    #[test]
    fn duration_is_in_the_notation_of_kubectl_or_whole_days() {
        assert_eq!(["0s", "2m", "1h", "30d"].map(|text| duration(text).unwrap().as_secs()), [0, 120, 3_600, 2_592_000]);
        assert_eq!(["1h30m", "1.5h"].map(|text| duration(text).unwrap().as_secs()), [5_400, 5_400]);
        for text in ["", "30", "d", "-1d", "-1s", "1.5d", "1y", "99999999999999999999d"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn reserved_and_malformed_names_are_refused() {
        for name in ["alice", "Bob.Smith+ci@example.com", "7"] {
            assert_eq!(user_name(name).unwrap(), name);
        }
        assert!(user_name("system:node:n1").unwrap_err().contains("reserved"));
        for name in ["", "a b", "a/b", "..", "-a", "barque:master:1", "a\n", &"a".repeat(65)] {
            assert!(user_name(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn certificate_lifetime_outside_ten_minutes_to_one_year_is_rejected() {
        assert_eq!(
            ["9m", "10m", "365d", "366d"].map(|text| certificate_life(text).is_ok()),
            [false, true, true, false]
        );
    }
}
