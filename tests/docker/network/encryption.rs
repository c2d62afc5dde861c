//! The switch for encryption, on whatever kernel the tests run. `tests/machines` examines the packets.

use std::path::Path;

use harness::network::{MACHINES, Machines};
use serde_json::Value;

use super::BARQUE;

/// Turns encryption on and off where the machines have WireGuard, and expects the refusal elsewhere. Calls
/// `assert_connected` after each change.
pub(super) fn assert_switch_works(machines: &Machines, assert_connected: impl Fn()) {
    let run = |program: &str, line: &str| machines.tool(Path::new(program)).args(line.split(' ')).output();
    let succeeds = |program, line| run(program, line).is_ok_and(|output| output.status.success());
    let barque = |line: &str| run(BARQUE, &format!("net encryption {line}")).expect("it runs");
    let assert_state = |line: &str, enabled: bool, phase: &str| {
        let output = barque(line);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let status: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert!(status["enabled"] == enabled && status["phase"] == phase && status["done"] == true, "{status:#}");
        let nodes = status["nodes"].as_array().expect("nodes");
        assert_eq!(nodes.len(), usize::from(MACHINES), "{status:#}");
        for node in nodes {
            let has_key = node["publicKey"].is_string();
            assert!(node["phase"] == phase && node["reason"].is_null() && has_key == enabled, "{status:#}");
        }
        assert_connected();
    };

    assert_state("-o json", false, "Off");
    if succeeds("wg", "--version") && succeeds("ip", "link add probe type wireguard") {
        assert_state("on -o json", true, "Required");
        assert_state("off -o json", false, "Off");
    } else {
        let refused = barque("on");
        let text = String::from_utf8_lossy(&refused.stderr);
        println!("{text}");
        assert_eq!(refused.status.code(), Some(1), "{text}");
        let error = text.split_once("failed to turn encryption on: ").map_or("", |(_, error)| error);
        assert!(error.to_lowercase().contains("wireguard") && error.contains("Encryption stays off"), "{text}");
        assert_state("-o json", false, "Off");
    }
}
