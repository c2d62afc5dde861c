//! The table in `barque backup list` of the backup files on the masters' disks.
//!
//! The input has one JSON object for each master: `{"master", "backups": [{"name", "made", "bytes"}]}`, or
//! `{"master", "error"}` if the master has not answered.

use serde_json::Value;

/// Returns whether all masters have answered, and none has a backup file.
pub fn is_empty(masters: &[Value]) -> bool {
    masters.iter().all(|master| master["error"].is_null() && backups_of(master).is_empty())
}

/// Returns one line for each backup file, followed by a warning for each master that has none or has not answered.
pub fn render(masters: &[Value]) -> String {
    let mut table = format!("{:<16} {:<22} {:>9}  NAME\n", "MASTER", "MADE", "KIB");
    let mut warnings = String::new();
    for master in masters {
        let master_name = master["master"].as_str().unwrap_or_default();
        let backups = backups_of(master);
        for backup in backups {
            let name = backup["name"].as_str().unwrap_or_default();
            let made = backup["made"].as_str().unwrap_or_default();
            let kib = backup["bytes"].as_u64().unwrap_or_default().div_ceil(1024);
            table += &format!("{master_name:<16} {made:<22} {kib:>9}  {name}\n");
        }
        if let Some(error) = master["error"].as_str() {
            warnings += &format!("! Failed to list the backups on {master_name}: {error}\n");
        } else if backups.is_empty() {
            warnings += &format!("! {master_name} has no backups yet.\n");
        }
    }
    table + &warnings
}

fn backups_of(master: &Value) -> &[Value] {
    master["backups"].as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn table_shows_backups_or_an_error_for_each_master() {
        let made = "2026-01-02T03:04:05Z";
        let shown = render(&[
            json!({"master": "m1", "backups": [{"name": "b1", "bytes": 2049, "made": made}]}),
            json!({"master": "m2", "backups": []}),
            json!({"master": "m3", "error": "refused"}),
        ]);
        for part in [
            "2026-01-02T03:04:05Z           3  b1",
            "! m2 has no backups yet",
            "! Failed to list the backups on m3: refused",
        ] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
}
