//! Validation of security contexts of pods and containers.
//!
//! Follows `pkg/apis/core/validation/validation.go` (`validatePodSpecSecurityContext`, `ValidateSecurityContext`).

use std::collections::HashSet;
use std::fmt::Display;

use serde_json::Value;

use super::volumes::relative;
use crate::sysctls;
use crate::validation::{Faults, list, text};

/// Types of seccomp and AppArmor profiles.
const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
/// Longest name of a profile, which is a path.
const PROFILE_MAX: usize = 4095;

/// Validates the security context of a pod, in the `spec` at `path`.
pub(super) fn of_pod(faults: &mut Faults, path: &str, spec: &Value) {
    let context = &spec["securityContext"];
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        id(faults, &format_args!("{path}.securityContext.{field}"), &context[field]);
    }
    for (path, group) in
        list(&format_args!("{path}.securityContext.supplementalGroups"), &context["supplementalGroups"])
    {
        id(faults, &path, group);
    }
    let mut seen = HashSet::new();
    for (path, sysctl) in list(&format_args!("{path}.securityContext.sysctls"), &context["sysctls"]) {
        let (path, name) = (format!("{path}.name"), text(sysctl, "name"));
        if !faults.needs(&path, &sysctl["name"]) {
            continue;
        }
        faults.named(&path, name, sysctls::name(name));
        if !seen.insert(name) {
            faults.duplicate(&path, &sysctl["name"]);
        }
        if let Some(field) = sysctls::shared_by(name).filter(|field| spec[*field] == true) {
            faults.invalid(&path, &sysctl["name"], format!("may not be specified when '{field}' is true"));
        }
    }
    for (field, known) in [
        ("fsGroupChangePolicy", ["Always", "OnRootMismatch"]),
        ("supplementalGroupsPolicy", ["Merge", "Strict"]),
        ("seLinuxChangePolicy", ["MountOption", "Recursive"]),
    ] {
        faults.one_of(&format_args!("{path}.securityContext.{field}"), &context[field], &known);
    }
    profiles(faults, &format!("{path}.securityContext"), context);
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        if spec["hostUsers"] == false && spec[field] == true {
            faults.forbidden(&format!("{path}.{field}"), "when `pod.Spec.HostUsers` is false");
        }
    }
    let shared = &spec["shareProcessNamespace"];
    if *shared == true && spec["hostPID"] == true {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        faults.invalid(&format!("{path}.securityContext.shareProcessNamespace"), shared, detail);
    }
}

/// Validates the security context of a container; `own_users` says whether the pod has a user namespace of its own.
pub(super) fn of_container(faults: &mut Faults, path: &str, context: &Value, own_users: bool) {
    for field in ["runAsUser", "runAsGroup"] {
        id(faults, &format_args!("{path}.{field}"), &context[field]);
    }
    let unmasked = &context["procMount"];
    faults.one_of(&format_args!("{path}.procMount"), unmasked, &["Default", "Unmasked"]);
    if *unmasked == "Unmasked" && !own_users {
        faults.invalid(&format!("{path}.procMount"), unmasked, "`hostUsers` must be false to use `Unmasked`");
    }
    profiles(faults, path, context);
    if context["allowPrivilegeEscalation"] == false {
        let refused = |what: &str| format!("cannot set `allowPrivilegeEscalation` to false and {what}");
        if context["privileged"] == true {
            faults.invalid(path, context, refused("`privileged` to true"));
        }
        if list("", &context["capabilities"]["add"]).any(|(_, one)| one == "CAP_SYS_ADMIN") {
            faults.invalid(path, context, refused("`capabilities.Add` CAP_SYS_ADMIN"));
        }
    }
}

/// Validates the id of a user or a group.
pub(super) fn id(faults: &mut Faults, path: &(impl Display + ?Sized), value: &Value) {
    faults.between(path, value, 0, i64::from(i32::MAX));
}

/// Validates seccomp and AppArmor profiles. Only those of type Localhost have a name.
fn profiles(faults: &mut Faults, path: &str, context: &Value) {
    for (field, what) in [("seccompProfile", "seccomp"), ("appArmorProfile", "AppArmor")] {
        let profile = &context[field];
        if profile.is_null() {
            continue;
        }
        let (kind, given) = (text(profile, "type"), &profile["localhostProfile"]);
        if kind.is_empty() {
            faults.required(&format!("{path}.{field}.type"), &format!("type is required when {field} is set"));
        } else {
            faults.one_of(&format_args!("{path}.{field}.type"), &profile["type"], &PROFILES);
        }
        let path = format!("{path}.{field}.localhostProfile");
        let missing = format!("must be set when {what} type is Localhost");
        match (kind, given.as_str()) {
            ("Localhost", None) => faults.required(&path, &missing),
            ("Localhost", Some(name)) if what == "seccomp" => relative(faults, &path, name),
            ("Localhost", Some("")) => faults.required(&path, &missing),
            ("Localhost", Some(name)) if name.trim() != name => {
                faults.invalid(&path, given, "must not be padded with whitespace");
            }
            ("Localhost", Some(name)) if name.len() > PROFILE_MAX => faults.too_long(&path, PROFILE_MAX),
            ("Localhost", Some(_)) | (_, None) => {}
            (_, Some(_)) => {
                faults.invalid(&path, given, format!("can only be set when {what} type is Localhost"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{defaulting, kind, validation};

    /// The faults of a pod with one container, whose spec is changed by a merge patch.
    fn check(patch: Value, expected: &[&str]) {
        let kind = kind::by_kind("v1", "Pod").unwrap();
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"},
            "spec": {"containers": [{"name": "c", "image": "i"}]}});
        json_patch::merge(&mut pod["spec"], &patch);
        defaulting::apply(kind, &mut pod);
        let found: Vec<String> =
            validation::create(kind, &pod).iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        let alike = found.iter().zip(expected).all(|(found, start)| found.starts_with(start));
        assert!(found.len() == expected.len() && alike, "{patch}\n{found:#?}");
    }

    fn pod(context: Value) -> Value {
        json!({"securityContext": context})
    }

    fn container(context: Value) -> Value {
        json!({"containers": [{"name": "c", "image": "i", "securityContext": context}]})
    }

    #[test]
    fn sysctl_names_are_validated_and_checked_against_host_namespaces() {
        let all = ["kernel.shmmax", "safe-and-unsafe", "net/ipv4/conf.eth0", "foo-", "bar..", "", "kernel.shmmax"];
        let sysctls = json!(all.map(|name| json!({"name": name, "value": "1"})));
        let at = |index: usize, fault: &str| format!("spec.securityContext.sysctls[{index}].name: {fault}");
        let expected = [
            at(3, "Invalid value: \"foo-\": must have at most 253 characters and match regex ([a-z0-9]"),
            at(4, "Invalid value: \"bar..\": must have at most 253 characters"),
            at(5, "Required value"),
            at(6, "Duplicate value: \"kernel.shmmax\""),
        ];
        check(pod(json!({"sysctls": sysctls})), &expected.each_ref().map(String::as_str));
        for (field, name, refused) in [
            ("hostNetwork", "net.core.somaxconn", true),
            ("hostNetwork", "net/core/somaxconn", true),
            ("hostNetwork", "kernel.shmmax", false),
            ("hostIPC", "kernel.shmmax", true),
            ("hostIPC", "kernel.sem", true),
            ("hostIPC", "fs.mqueue.msg_max", true),
            ("hostIPC", "net.core.somaxconn", false),
        ] {
            let spec = json!({field: true, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
            let fault = at(0, &format!("Invalid value: {name:?}: may not be specified when '{field}' is true"));
            let expected: Vec<&str> = refused.then_some(fault.as_str()).into_iter().collect();
            check(spec, &expected);
        }
    }

    #[test]
    fn localhost_profile_is_required_only_for_type_localhost() {
        for (wrap, path) in [(pod as fn(Value) -> Value, "spec"), (container, "spec.containers[0]")] {
            for (field, what) in [("seccompProfile", "seccomp"), ("appArmorProfile", "AppArmor")] {
                let name = format!("{path}.securityContext.{field}.localhostProfile");
                let missing = format!("{name}: Required value: must be set when {what} type is Localhost");
                let surplus = format!("{name}: Invalid value: \"a\": can only be set when {what} type is Localhost");
                let none = format!("{path}.securityContext.{field}.type: Required value: type is required when");
                let odd = format!("{path}.securityContext.{field}.type: Unsupported value: \"Mine\"");
                for (profile, expected) in [
                    (json!({"type": "RuntimeDefault"}), None),
                    (json!({"type": "Unconfined"}), None),
                    (json!({"type": "Localhost", "localhostProfile": "a"}), None),
                    (json!({"type": "Localhost"}), Some(&missing)),
                    (json!({"type": "Unconfined", "localhostProfile": "a"}), Some(&surplus)),
                    (json!({}), Some(&none)),
                    (json!({"type": "Mine"}), Some(&odd)),
                ] {
                    let expected: Vec<&str> = expected.into_iter().map(String::as_str).collect();
                    check(wrap(json!({field: profile})), &expected);
                }
            }
        }
        let up = json!({"seccompProfile": {"type": "Localhost", "localhostProfile": "../a"}});
        check(
            pod(up),
            &["spec.securityContext.seccompProfile.localhostProfile: Invalid value: \"../a\": must not contain"],
        );
        for (name, fault) in [("", "Required value"), (" a", "Invalid value: \" a\": must not be padded")] {
            let profile = json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": name}});
            check(pod(profile), &[&format!("spec.securityContext.appArmorProfile.localhostProfile: {fault}")]);
        }
    }

    #[test]
    fn invalid_or_contradictory_security_context_is_rejected() {
        let own = "spec.containers[0].securityContext";
        check(container(json!({"procMount": "Unmasked"})), &[&format!("{own}.procMount: Invalid value: \"Unmasked\"")]);
        check(container(json!({"procMount": "Some"})), &[&format!("{own}.procMount: Unsupported value: \"Some\"")]);
        let mut unmasked = container(json!({"procMount": "Unmasked"}));
        unmasked["hostUsers"] = json!(false);
        check(unmasked, &[]);
        let add = json!({"allowPrivilegeEscalation": false, "capabilities": {"add": ["CAP_SYS_ADMIN"]}});
        check(container(add), &[&format!("{own}: Invalid value: ")]);
        for (context, fault) in [
            (json!({"supplementalGroups": [1, -1]}), "supplementalGroups[1]: Invalid value: -1: must be between 0"),
            (json!({"fsGroupChangePolicy": "Never"}), "fsGroupChangePolicy: Unsupported value: \"Never\""),
            (json!({"supplementalGroupsPolicy": "None"}), "supplementalGroupsPolicy: Unsupported value: \"None\""),
        ] {
            check(pod(context), &[&format!("spec.securityContext.{fault}")]);
        }
    }
}
