//! Keeps the fields that a user has added to the entries of a kubeconfig, such as `proxy-url`, when Barque writes these
//! entries again. It does no I/O.

use serde_json::Value;

/// One of the three lists in a kubeconfig. Each entry has the form `{name: NAME, KEY: {fields}}`.
struct Section {
    list: &'static str,
    key: &'static str,
    /// The fields that would compete with the new CA or credential.
    never_kept: &'static [&'static str],
}

const SECTIONS: [Section; 3] = [
    Section {
        list: "clusters",
        key: "cluster",
        never_kept: &["certificate-authority", "certificate-authority-data", "insecure-skip-tls-verify"],
    },
    Section { list: "contexts", key: "context", never_kept: &[] },
    Section {
        list: "users",
        key: "user",
        never_kept: &[
            "auth-provider",
            "client-certificate",
            "client-certificate-data",
            "client-key",
            "client-key-data",
            "exec",
            "password",
            "token",
            "tokenFile",
            "username",
        ],
    },
];

/// Copies into each entry of `new` the fields that only the entry of the same name in `old` has.
pub fn keep(old: &Value, new: &mut Value) {
    for section in &SECTIONS {
        let Some(old_entries) = old[section.list].as_array() else { continue };
        let Some(new_entries) = new.get_mut(section.list).and_then(Value::as_array_mut) else { continue };
        for entry in new_entries {
            // Skip an entry that is unchanged. If the file has two entries of one name, the lookup below could
            // otherwise give it the fields of the other.
            if old_entries.contains(entry) {
                continue;
            }
            if let Some(old_entry) = old_entries.iter().find(|old_entry| old_entry["name"] == entry["name"]) {
                keep_in_entry(section, old_entry, entry);
            }
        }
    }
}

fn keep_in_entry(section: &Section, old_entry: &Value, new_entry: &mut Value) {
    let old_fields = &old_entry[section.key];
    let Some(new_fields) = new_entry.get_mut(section.key) else { return };
    copy_missing(old_fields, new_fields, section.never_kept);
    // Users also add to a credential plugin, for example its `env`.
    if let Some(plugin) = new_fields.get_mut("exec") {
        copy_missing(&old_fields["exec"], plugin, &[]);
    }
}

/// Copies the fields that the object `new` lacks from the object `old`.
fn copy_missing(old: &Value, new: &mut Value, except: &[&str]) {
    let Some(old) = old.as_object() else { return };
    let Some(new) = new.as_object_mut() else { return };
    for (name, value) in old {
        if !except.contains(&name.as_str()) && !new.contains_key(name) {
            new.insert(name.clone(), value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn added_fields_are_kept_but_not_a_former_authority_or_credential() {
        let file = |cluster: Value, user: Value| {
            json!({
                "clusters": [{"name": "c", "cluster": cluster}, {"name": "d", "cluster": {"server": "new"}}],
                "users": [{"name": "u", "user": user}],
            })
        };
        let old = file(
            json!({"server": "old", "proxy-url": "socks5://a", "insecure-skip-tls-verify": true}),
            json!({"token": "t", "as": "bob", "exec": {"args": ["old"], "env": [{"name": "BROWSER"}]}}),
        );
        let mut new = file(json!({"server": "new"}), json!({"exec": {"args": ["new"]}}));
        keep(&old, &mut new);
        let expected = file(
            json!({"server": "new", "proxy-url": "socks5://a"}),
            json!({"as": "bob", "exec": {"args": ["new"], "env": [{"name": "BROWSER"}]}}),
        );
        assert_eq!(new, expected);
    }
}
