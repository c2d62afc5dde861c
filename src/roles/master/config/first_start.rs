//! Checks of a master's settings that end up in certificates or in the replicated log. They run before a cluster is
//! founded or a join token is used, and each error names its key.

use std::net::{IpAddr, SocketAddr};

use client::Address;
use configuration::Error;
use configuration::first_start::{invalid, is_no_machine};
use identity::{Authority, names};

/// Longest name of a master, in bytes: that of a host.
const NAME_BYTES_MAX: usize = 253;

/// Checks the name, addresses and timers of a master.
pub(crate) fn check_master(options: &crate::Options) -> Result<(), Error> {
    let name = &options.name;
    if name.trim().is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(invalid("name", name, format!("use 1 to {NAME_BYTES_MAX} bytes without control characters")));
    }
    let api = advertised("api.advertise", &options.api.advertise, false)?;
    let peers = &options.peers.advertise;
    // An IPv6 address with a zone works between masters, but not in a URL.
    let has_zone = peers.contains('%') && peers.parse::<SocketAddr>().is_ok();
    if !has_zone && advertised("peers.advertise", peers, true)? == api {
        return Err(invalid("peers.advertise", peers, "it is already used by the API; use another port"));
    }
    for name in &options.names {
        if name.contains(['[', ']']) || names::host_server_name(name.strip_prefix("*.").unwrap_or(name)).is_err() {
            return Err(invalid("names", name, "use a DNS name in ASCII or an IP address, without a port"));
        }
    }
    let trial = Authority::generate("trial")?;
    let own = names::host_server_name(name).is_ok().then_some(("name", name.as_str()));
    let further = options.names.iter().map(|name| ("names", name.as_str()));
    for (key, name) in further.chain(own).chain([("api.advertise", api.host())]) {
        trial.api_serving(1, &[name.to_owned()]).map_err(|error| Error::Invalid(format!("{key}: {error}")))?;
    }
    if options.timers.heartbeat.is_zero() {
        return Err(invalid("timers.heartbeatMs", "0", "use at least 1"));
    }
    if options.snapshot_every == 0 {
        return Err(invalid("timers.snapshotEvery", "0", "use at least 1"));
    }
    Ok(())
}

fn advertised(key: &str, text: &str, needs_port: bool) -> Result<Address, Error> {
    let is_plain = |address: &Address| address.authority() == text || !(needs_port || text.contains([':', '/', ' ']));
    let address = text.parse::<Address>().ok().filter(is_plain);
    let address = address.filter(|address| !address.host().parse::<IpAddr>().is_ok_and(is_no_machine));
    address.ok_or_else(|| {
        invalid(key, text, "use HOST:PORT as other machines reach it, with a DNS name in ASCII or an IP address")
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{Value, json};

    use crate::config::MasterFile;

    fn master(dir: &Path, pointer: &str, value: Value) -> Result<(), String> {
        let port = |port: u16| json!({"listen": format!("0.0.0.0:{port}"), "advertise": format!("10.0.0.1:{port}")});
        let timers = json!({"heartbeatMs": 60, "snapshotEvery": 100});
        let mut file =
            json!({"name": "m", "dir": dir, "api": port(1), "peers": port(2), "names": [], "timers": timers});
        *file.pointer_mut(pointer).unwrap() = value;
        serde_json::from_value::<MasterFile>(file).unwrap().options().map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_values_of_a_new_master_name_their_key() {
        let folder = tempfile::tempdir().unwrap();
        let addresses =
            ["", "bücher.example:1", "https://a:1", "a:1/", "a b:1", "a:0", "a:70000", "0.0.0.0:1", "fd00::1"];
        let mut rows: Vec<(&str, Value)> = Vec::new();
        rows.extend(addresses.iter().flat_map(|it| [("/api/advertise", json!(it)), ("/peers/advertise", json!(it))]));
        rows.extend(["10.0.0.1", "10.0.0.1:1"].map(|it| ("/peers/advertise", json!(it))));
        rows.extend(["", " ", "a\nb", &"a".repeat(254), "m.node.barque"].map(|it| ("/name", json!(it))));
        rows.extend(["", "bücher.example", "a:6443", "[::1]", "x.peer.barque"].map(|it| ("/names", json!([it]))));
        rows.extend([("/timers/heartbeatMs", json!(0)), ("/timers/snapshotEvery", json!(0))]);
        for (pointer, value) in rows {
            let error = master(folder.path(), pointer, value.clone()).expect_err(&format!("{pointer} {value}"));
            assert!(error.starts_with(&format!("{}: ", pointer[1..].replace('/', "."))), "{error}");
        }
    }

    #[test]
    fn unusual_valid_settings_are_accepted_and_existing_masters_skip_the_checks() {
        let folder = tempfile::tempdir().unwrap();
        for (pointer, value) in [
            ("/name", json!("münchen 1")),
            ("/api/advertise", json!("api.example.org")),
            ("/api/advertise", json!("[fd00::1]:6443")),
            ("/peers/advertise", json!("[fe80::1%2]:6444")),
            ("/names", json!(["*.example.org", "fd00::1", "Host_1"])),
        ] {
            assert_eq!(master(folder.path(), pointer, value), Ok(()));
        }
        std::fs::write(folder.path().join("master.json"), "").unwrap();
        assert_eq!(master(folder.path(), "/peers/advertise", json!("10.0.0.1")), Ok(()));
    }
}
