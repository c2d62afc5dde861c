//! IP families of a Service: `ipFamilies` and `ipFamilyPolicy`, and their values where the client leaves them out.
//!
//! Follows `initIPFamilyFields` of upstream's `alloc.go`.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::{Family, Pool, addresses};
use crate::Cause;
use crate::validation::{invalid, is_empty, text};
use crate::values::{ensure_map, list};

const POLICY: &str = "spec.ipFamilyPolicy";

/// The IP families that a Service lists, in its order.
pub(super) fn of(spec: &Value) -> Vec<Family> {
    let family = |value: &Value| match value.as_str() {
        Some("IPv6") => Family::V6,
        _ => Family::V4,
    };
    list(&spec["ipFamilies"]).iter().map(family).collect()
}

/// Sets `ipFamilies` and `ipFamilyPolicy`, and removes the second address and family where the policy became
/// `SingleStack`.
pub(super) fn settle(old: Option<&Value>, new: &mut Value, pool: &Pool<'_>) -> Result<(), Vec<Cause>> {
    let before = old.map(|old| &old["spec"]);
    if before.is_some_and(|before| keeps_preference(before, &new["spec"])) {
        return Ok(());
    }
    // One whose endpoints others write: they may be of any family, whatever the cluster has.
    let foreign = new["spec"]["clusterIP"] == "None" && is_empty(&new["spec"]["selector"]);
    let policy =
        match (text(&new["spec"], "ipFamilyPolicy"), before.map_or("", |before| text(before, "ipFamilyPolicy"))) {
            ("", "") if foreign => "RequireDualStack",
            ("", "") => "SingleStack",
            ("", known) => known,
            (given, _) => given,
        }
        .to_owned();
    let single = policy == "SingleStack";
    let spec = ensure_map(new, "spec");
    spec.insert("ipFamilyPolicy".into(), json!(policy));
    if let Some(before) = before.filter(|_| single) {
        for field in ["clusterIPs", "ipFamilies"] {
            // A list that the client has changed is validated as it is.
            if spec.get(field) == before.get(field)
                && let Some(all) = spec.get_mut(field).and_then(Value::as_array_mut)
            {
                all.truncate(1);
            }
        }
    }
    let spec = &new["spec"];
    let (mut families, given) = (of(spec), addresses(spec));
    let mut causes = contradictions(before, spec, &policy);
    let has = |family: Family| pool.ranges.iter().any(|range| range.family() == family);
    for (index, address) in given.iter().enumerate() {
        let Some(family) = address.parse::<IpAddr>().ok().map(Family::of) else { continue };
        let field = format!("spec.clusterIPs[{index}]");
        match families.get(index) {
            Some(named) if *named != family => {
                let why = format!("expected an {} value as indicated by `ipFamilies[{index}]`", named.as_str());
                causes.push(invalid(&field, &json!(address), why));
            }
            Some(_) => {}
            None if !has(family) => {
                let why = format!("{} is not configured on this cluster", family.as_str());
                causes.push(invalid(&field, &json!(given), why));
            }
            None => families.push(family),
        }
    }
    if let [first, second] = families[..]
        && first == second
        && given.len() == 2
    {
        let why = "may specify no more than one IP for each IP family";
        causes.push(invalid("spec.clusterIPs", &json!(given), why));
    }
    if !foreign {
        if policy == "RequireDualStack" && !(has(Family::V4) && has(Family::V6)) {
            let why = "this cluster is not configured for dual-stack services";
            causes.push(invalid(POLICY, &json!(policy), why));
        }
        for (index, family) in families.iter().enumerate().filter(|(_, family)| !has(**family)) {
            let field = format!("spec.ipFamilies[{index}]");
            causes.push(invalid(&field, &json!(family.as_str()), "not configured on this cluster"));
        }
    }
    if !causes.is_empty() {
        return Err(causes);
    }
    if families.is_empty() {
        families.push(pool.ranges.first().map_or(Family::V4, |range| range.family()));
    }
    if let [first] = families[..] {
        let other = if first == Family::V4 { Family::V6 } else { Family::V4 };
        if !single && (foreign || has(other)) {
            families.push(other);
        }
    }
    let named: Vec<&str> = families.into_iter().map(Family::as_str).collect();
    ensure_map(new, "spec").insert("ipFamilies".into(), json!(named));
    Ok(())
}

/// Whether an update leaves a Service with `PreferDualStack` as it is. Such a Service gets no second family when the
/// cluster does, only when a user asks for it.
fn keeps_preference(before: &Value, after: &Value) -> bool {
    let prefers = |spec: &Value| spec["ipFamilyPolicy"] == "PreferDualStack";
    let same = |field: &str| list(&before[field]) == list(&after[field]);
    prefers(before) && prefers(after) && before["type"] == after["type"] && same("clusterIPs") && same("ipFamilies")
}

/// Lists of addresses and families that do not fit the policy.
fn contradictions(before: Option<&Value>, spec: &Value, policy: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, one, several) in
        [("clusterIPs", "cluster IP", "cluster IPs"), ("ipFamilies", "IP family", "IP families")]
    {
        let (was, is) = (before.map_or(0, |before| list(&before[field]).len()), list(&spec[field]).len());
        if policy == "SingleStack" {
            if is == 2 {
                let why =
                    format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {several} are specified");
                causes.push(invalid(POLICY, &json!(policy), why));
            }
        } else if is != 0 && is < was {
            causes.push(invalid(
                POLICY,
                &json!(policy),
                format!("must be 'SingleStack' to release the secondary {one}"),
            ));
        }
    }
    causes
}
