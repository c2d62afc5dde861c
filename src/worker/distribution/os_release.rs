//! Recognizes a distribution by the text of its `os-release`. Pure.

use crate::Distribution;

/// The family of the system's own `ID`, or else of the closest relative in `ID_LIKE`.
pub(crate) fn parse(text: &str) -> Distribution {
    let major = value(text, "VERSION_ID").split('.').next().unwrap_or_default();
    let release = major.parse().ok();
    let ids = format!("{} {}", value(text, "ID"), value(text, "ID_LIKE")).to_lowercase();
    ids.split_whitespace().find_map(|id| family(id, release)).unwrap_or(Distribution::Other)
}

fn family(id: &str, release: Option<u32>) -> Option<Distribution> {
    match id {
        "debian" => Some(Distribution::Debian),
        "ubuntu" => Some(Distribution::Ubuntu),
        // Oracle Linux names only Fedora as its relative.
        "rhel" | "centos" | "ol" => Some(Distribution::Rhel { release }),
        "fedora" => Some(Distribution::Fedora),
        "suse" | "opensuse" | "sles" => Some(Distribution::Suse),
        // Amazon Linux names Fedora too, but the repositories of Fedora, Docker and ELRepo do not serve it.
        "amzn" => Some(Distribution::Other),
        _ => None,
    }
}

/// The value of a variable without its quotes; empty if it is not set. As in a shell, the last assignment counts.
fn value<'a>(text: &'a str, name: &str) -> &'a str {
    let mut assignments = text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.trim().split_once('='));
    let Some((_, value)) = assignments.rfind(|(key, _)| *key == name) else { return "" };
    let unquoted = match value.strip_prefix(['"', '\'']) {
        Some(quoted) => quoted.split(['"', '\'']).next(),
        None => value.split('#').next(),
    };
    unquoted.unwrap_or_default().trim()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Distribution::{Debian, Fedora, Other, Suse, Ubuntu};

    fn rhel(release: u32) -> Distribution {
        Distribution::Rhel { release: Some(release) }
    }

    #[test]
    fn distributions_are_recognized_by_their_id_or_closest_relative() {
        for (text, expected) in [
            ("VERSION_ID=\"13\"\nID=debian\n", Debian),
            ("ID=raspbian\nID_LIKE=debian\n", Debian),
            ("ID=ubuntu\nID_LIKE=debian\n", Ubuntu),
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n", Ubuntu),
            ("ID=\"rhel\"\nID_LIKE=\"fedora\"\nVERSION_ID=\"8.10\"\n", rhel(8)),
            (
                "ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=\"9.4\"\nPLATFORM_ID=\"platform:el9\"\n",
                rhel(9),
            ),
            ("ID=\"centos\"\nID_LIKE=\"rhel fedora\"\nVERSION_ID=\"10\"\n", rhel(10)),
            ("ID=\"ol\"\nID_LIKE=\"fedora\"\nVERSION_ID=\"8.9\"\n", rhel(8)),
            ("ID=fedora\nVERSION_ID=42\nVARIANT_ID=server\n", Fedora),
            ("ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"\n", Suse),
            ("ID=\"amzn\"\nID_LIKE=\"fedora\"\nVERSION_ID=\"2023\"\n", Other),
            ("ID=arch\n", Other),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }

    #[test]
    fn edited_and_incomplete_files_are_read() {
        for (text, expected) in [
            ("\u{feff}ID='rhel'\r\nVERSION_ID='9.2'\r\n", rhel(9)),
            ("# ID=debian\n\n  ID=Fedora # ours\n", Fedora),
            ("ID=debian\nID=\"ubuntu\" # it's ours", Ubuntu),
            ("ID=ours\nID_LIKE=rhel\nVERSION_ID=rolling\n", Distribution::Rhel { release: None }),
            ("NAME=\"ID=debian\"\nID=\nID_LIKE\n", Other),
            ("", Other),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
