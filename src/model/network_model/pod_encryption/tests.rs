//! Tests of single decisions. `walk` tests them together.

mod walk;

use serde_json::{Value, json};

use crate::pod_encryption::*;

fn router(step: u64, phase: Phase) -> Member {
    Member { ready: true, role: Role::Router, report: Some(Report { step, phase, ..Report::default() }) }
}

fn with(mut member: Member, change: impl FnOnce(&mut Report)) -> Member {
    change(member.report.as_mut().unwrap());
    member
}

fn on(phase: Phase) -> Switch {
    Switch { enabled: true, phase, step: 7 }
}

#[test]
fn node_role_is_derived_from_its_conditions() {
    let old = json!({"type": "NetworkPoliciesNotEnforced", "status": "True", "reason": "AgentTooOld"});
    let bridge = |status: &str| json!({"type": "PodsOnBridge", "status": status});
    for (conditions, runtime, role) in [
        (json!([bridge("False")]), "docker://28", Role::Router),
        (json!([bridge("False"), old]), "docker://28", Role::TooOld),
        (json!([old]), "docker://28", Role::TooOld),
        (json!([bridge("True"), old]), "docker://28", Role::Bridge),
        (json!([old]), "sim://1", Role::None),
        (Value::Null, "", Role::None),
    ] {
        let node = json!({"status": {"conditions": conditions, "nodeInfo": {"containerRuntimeVersion": runtime}}});
        assert_eq!(Member::read(&node).role, role, "{node}");
    }
}

#[test]
fn malformed_report_is_ignored() {
    let read = |text: &str| Member::read(&json!({"metadata": {"annotations": {ANNOTATION: text}}})).report;
    assert_eq!(read(r#"{"step": 3, "phase": "Prepared", "later": 1}"#), router(3, Phase::Prepared).report);
    let huge = json!({"step": 3, "missing": "x".repeat(5000)}).to_string();
    for text in ["", "on", r#"{"step": -1}"#, r#"{"phase": "Later"}"#, &huge] {
        assert_eq!(read(text), None, "{text}");
    }
}

#[test]
fn node_that_cannot_encrypt_blocks_the_rollout_instead_of_being_isolated() {
    let lacking = with(router(7, Phase::Off), |report| report.missing = Some("install wireguard-tools".into()));
    let old = Member { ready: true, role: Role::TooOld, report: None };
    for (member, reason) in [(lacking, Reason::WireGuardUnavailable), (old, Reason::AgentTooOld)] {
        let phases = Phase::ALL;
        assert_eq!(phases.map(|phase| on(phase).waits_for(&member)), [true, false, true, false]);
        assert_eq!(phases.map(|phase| on(phase).cuts_off(&member)), [false, false, false, true]);
        assert_eq!(Problem::of(on(Phase::Off), &member).unwrap().reason, reason);
        let off = Switch { enabled: false, ..on(Phase::Preferred) };
        assert!(!off.waits_for(&member) && Problem::of(off, &member).is_none());
    }
}

#[test]
fn enabling_needs_a_majority_of_ready_nodes_and_disabling_does_not() {
    let (ready, away) = (router(7, Phase::Prepared), Member { ready: false, ..router(0, Phase::Off) });
    let next = |switch, members: &[&Member]| advance(switch, members.iter().copied().enumerate());
    let (switch, off) = (on(Phase::Prepared), Switch { enabled: false, ..on(Phase::Prepared) });
    assert_eq!(next(switch, &[&ready, &away]), Ok(Some(Switch { step: 8, ..on(Phase::Preferred) })));
    assert_eq!(next(switch, &[&ready, &away, &away]), Err(Waiting::Majority));
    assert_eq!(next(off, &[&ready, &away, &away]).unwrap().unwrap().phase, Phase::Off);
    assert_eq!(Problem::of(switch, &away).unwrap().reason, Reason::NotReady);
}

#[test]
fn one_node_reporting_an_absurd_step_cannot_set_the_phase_or_step() {
    let (switch, honest, odd) = (on(Phase::Required), router(7, Phase::Required), router(u64::MAX, Phase::Off));
    assert_eq!(switch.turned(true, &[&honest, &honest], 1000), switch);
    assert_eq!(switch.turned(true, &[&honest, &odd, &honest], 1000), Switch { step: 1000, ..switch });
    assert_eq!(Problem::of(switch, &odd).unwrap().reason, Reason::SwitchLost);
}

#[test]
fn status_names_the_node_that_blocks_the_encryption_rollout() {
    let waiting = with(router(7, Phase::Prepared), |report| report.checking = true);
    let blocked = with(waiting.clone(), |report| report.unreached = vec!["d".into()]);
    let (late, simulated) = (router(6, Phase::Off), Member::default());
    let mut members = vec![("a", &waiting), ("b", &late), ("sim", &simulated)];
    let status = Status::new(on(Phase::Prepared), &members);
    assert!(!status.done && status.nodes.len() == 2, "{status:?}");
    assert!(status.waiting.unwrap().starts_with("node b has not applied phase Prepared"));
    members.push(("c", &blocked));
    let text = Status::new(on(Phase::Prepared), &members).waiting.unwrap();
    assert!(text.starts_with("node c: no WireGuard handshake with d: open UDP port 51871"), "{text}");

    let never = Status::new(Switch::default(), &[("a", &Member { report: None, ..late })]);
    let node = json!({"name": "a", "ready": true, "phase": "Off", "publicKey": null, "blocks": false, "reason": null,
        "message": null});
    assert_eq!(
        json!(never),
        json!({"enabled": false, "phase": "Off", "step": 0, "done": true, "waiting": null, "nodes": [node]})
    );
}
