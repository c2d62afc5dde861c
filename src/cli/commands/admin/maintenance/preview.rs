//! What is known about an operation before it starts, as text and as a verdict. Pure.

use explain::text::counted;
use maintenance_model::api::{Kind, Preview};
use maintenance_model::table::noun;
use semver::Version;

use super::table::paragraph;
use crate::Error;

/// How many machines the order names before it only counts them.
const NAMES_MAX: usize = 30;

/// The blocks of a preview, each followed by an empty line.
pub fn render(preview: &Preview) -> String {
    let mut text = String::new();
    if !preview.machines.is_empty() {
        let names: Vec<&str> = preview.machines.iter().take(NAMES_MAX).map(|machine| machine.name.as_str()).collect();
        let mut order = names.join(", ");
        if preview.machines.len() > NAMES_MAX {
            order += &format!(" and {} more", preview.machines.len() - NAMES_MAX);
        }
        text += &format!("{}, in this order\n", counted(preview.machines.len(), "machine"));
        text += &paragraph("  ", &order);
        text.push('\n');
    }
    if let Some((from, to)) = downgrade(preview) {
        let warning =
            format!("This is a downgrade, from {from} to {to}. First follow \"Rolling back\" in the notes of {from}.");
        text += &paragraph("", &warning);
        text.push('\n');
    }
    text += &block("Skipped", &skipped(preview));
    text += &block("Unavoidable outages", &preview.outages);
    text += &block("Lost for good", &preview.losses);
    text + &block("Cannot start", &preview.refusals)
}

/// The newest release of a machine and the release of the upgrade, if the latter is older.
fn downgrade(preview: &Preview) -> Option<(Version, Version)> {
    let to = Version::parse(preview.release.as_deref()?).ok()?;
    let from = preview.machines.iter().filter_map(|machine| Version::parse(&machine.release).ok()).max()?;
    (to < from).then_some((from, to))
}

/// One item for each reason, because hundreds of machines may share it.
fn skipped(preview: &Preview) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for machine in &preview.skipped {
        let reason = machine.note.as_deref().unwrap_or("skipped");
        match groups.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, names)) => names.push(&machine.name),
            None => groups.push((reason, vec![&machine.name])),
        }
    }
    let mut items = Vec::new();
    for (reason, names) in groups {
        // A reason speaks of one machine.
        let each = if names.len() > 1 { "each of " } else { "" };
        items.push(format!("{each}{}: {reason}", explain::text::names(&names)));
    }
    items
}

fn block(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let lines: String = items.iter().map(|item| paragraph("  - ", item)).collect();
    format!("{heading}\n{lines}\n")
}

/// Fails if the operation may not start.
pub fn check(kind: Kind, preview: &Preview, allows_downtime: bool) -> Result<(), Error> {
    let needs_consent = !preview.outages.is_empty() && !allows_downtime;
    if preview.refusals.is_empty() && !needs_consent {
        return Ok(());
    }
    let remedy = if needs_consent { ". The outages need --allow-downtime" } else { "" };
    Err(Error::OperationRefused(format!("the {} cannot start, and nothing was changed: see above{remedy}", noun(kind))))
}

#[cfg(test)]
mod tests {
    use maintenance_model::api::MachineStatus;

    use super::*;

    fn machine(name: &str, note: Option<&str>) -> MachineStatus {
        MachineStatus { name: name.into(), note: note.map(String::from), ..MachineStatus::default() }
    }

    #[test]
    fn refusals_and_outages_without_consent_exit_with_3() {
        for (outages, refusals, allows_downtime, expected) in
            [(0, 0, false, None), (1, 0, false, Some(3)), (1, 0, true, None), (0, 1, true, Some(3))]
        {
            let preview = Preview {
                outages: vec!["the API".into(); outages],
                refusals: vec!["m2 is behind".into(); refusals],
                ..Preview::default()
            };
            let code = check(Kind::Reboot, &preview, allows_downtime).err().map(|error| error.exit_code());
            assert_eq!(code, expected, "{preview:?}, {allows_downtime}");
        }
    }

    #[test]
    fn older_release_is_called_a_downgrade() {
        for (release, is_downgrade) in [(Some("0.9.0"), true), (Some("0.10.0"), false), (None, false)] {
            let machines =
                ["0.8.0", "0.10.0"].map(|release| MachineStatus { release: release.into(), ..machine("m", None) });
            let preview =
                Preview { release: release.map(String::from), machines: machines.into(), ..Preview::default() };
            let text = render(&preview);
            assert_eq!(text.contains("This is a downgrade, from 0.10.0 to 0.9.0."), is_downgrade, "{text}");
        }
    }

    #[test]
    fn preview_has_the_order_and_groups_the_skipped_machines() {
        let preview = Preview {
            machines: vec![machine("m2", None), machine("m1", None)],
            skipped: vec![machine("n1", Some("down")), machine("n2", Some("opted out")), machine("n3", Some("down"))],
            outages: vec!["pod db\x1b[2J".into()],
            losses: vec!["the emptyDir e".into()],
            ..Preview::default()
        };
        let expected = "2 machines, in this order\n  m2, m1\n\nSkipped\n  - each of n1 and n3: down\n  - n2: opted out\n\n\
                        Unavoidable outages\n  - pod db\\u{1b}[2J\n\nLost for good\n  - the emptyDir e\n\n";
        assert_eq!(render(&preview), expected);
    }
}
