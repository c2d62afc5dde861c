//! Helm's records of releases in a copy.
//!
//! Helm keeps each revision of a release in a Secret or ConfigMap, as JSON in gzip in base64 (its
//! `pkg/storage/driver/util.go`). Uninstall, upgrade and rollback delete or change the objects in the record's manifests,
//! in whatever namespace those name. So the records of a copy must have only objects of the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use regex::Regex;
use serde_json::{Value, json};

use super::CopyOptions;
use super::references::Original;
use crate::text::names;
use crate::undelete::backed_up::BackedUp;

const GZIP_MAGIC: [u8; 3] = [0x1f, 0x8b, 0x08];
/// A record has at most 1 MiB, and real ones shrink to about a tenth.
const RECORD_BYTES_MAX: u64 = 64 << 20;

/// Rewrites the records of a namespace.
pub(super) struct Releases<'a> {
    original: &'a Original<'a>,
    options: &'a CopyOptions<'a>,
    /// The API group and the kind of each object in the backup. These kinds are namespaced.
    kinds: BTreeSet<(String, String)>,
    /// Matches a field `namespace` with the original's name, and captures the text around that name.
    field: Option<Regex>,
    /// By release: the objects that were removed from its records.
    removed: BTreeMap<String, BTreeSet<String>>,
    unreadable: Vec<String>,
}

impl<'a> Releases<'a> {
    pub fn new(original: &'a Original<'a>, all: &[BackedUp], options: &'a CopyOptions<'a>) -> Self {
        let namespaced = all.iter().filter(|one| one.resource != "namespaces");
        let pattern =
            format!(r#"(?m)(\bnamespace["']?\s*:\s*["']?){}(["']?[ \t\r]*(?:$|[,}}#]))"#, regex::escape(original.name));
        Self {
            original,
            options,
            kinds: namespaced.map(|one| group_and_kind(&one.object)).collect(),
            field: Regex::new(&pattern).ok(),
            removed: BTreeMap::new(),
            unreadable: Vec::new(),
        }
    }

    /// Makes a record name the copy. Returns `false` if it cannot be read; the copy must then not get it.
    pub fn move_to_copy(&mut self, one: &mut BackedUp) -> bool {
        let is_secret = one.resource == "secrets";
        let release = one.text("/metadata/labels/name").to_owned();
        let record = decode(one.text("/data/release"), is_secret).map(|record| self.rewrite(&release, record));
        match record.and_then(|record| encode(&record, is_secret)) {
            Some(encoded) => {
                one.object["data"]["release"] = json!(encoded);
                true
            }
            None => {
                self.unreadable.push(one.title());
                false
            }
        }
    }

    /// The lines of the plan.
    pub fn notes(self) -> Vec<String> {
        let mut notes = Vec::new();
        for (release, removed) in &self.removed {
            let mut note = format!("The Helm release {release} in {} manages the copy's objects.", self.options.name);
            if !removed.is_empty() {
                let removed: Vec<&String> = removed.iter().collect();
                note += &format!(" It no longer has what belongs or points to the original: {}.", names(&removed));
            }
            notes.push(note + " An upgrade or a rollback creates and starts all that its chart has, also Ingresses.");
        }
        for title in &self.unreadable {
            notes.push(format!("{title} is left out: it is no readable Helm release, and may name the original."));
        }
        notes
    }

    fn rewrite(&mut self, release: &str, mut record: Value) -> Value {
        let mut removed = BTreeSet::new();
        record["namespace"] = json!(self.options.name);
        let manifest = self.rewrite_manifest(record["manifest"].as_str().unwrap_or_default(), None, &mut removed);
        record["manifest"] = json!(manifest.unwrap_or_default());
        if let Some(hooks) = record.get_mut("hooks").and_then(Value::as_array_mut) {
            // The ConfigMaps and Secrets of hooks often exist only while those run, so the backup lacks them.
            let documents = hooks.iter().filter_map(|hook| hook["manifest"].as_str()).flat_map(|it| self.documents(it));
            let settings: Vec<BackedUp> = documents.filter_map(|document| as_setting(&parse(&document)?)).collect();
            let mut original = Original::clone(self.original);
            original.add_settings(&settings);
            // Hooks run without being asked for, such as at an uninstall.
            let avoided = (!self.options.keeps_references).then_some(&original);
            hooks.retain_mut(|hook| {
                let manifest =
                    hook["manifest"].as_str().and_then(|it| self.rewrite_manifest(it, avoided, &mut removed));
                let Some(manifest) = manifest else { return false };
                hook["manifest"] = json!(manifest);
                true
            });
        }
        self.removed.entry(release.to_owned()).or_default().extend(removed);
        record
    }

    /// The documents of a manifest, in the copy's namespace. The text is edited in place, because Helm reads YAML 1.1, in
    /// which a parsed and printed document could have other values.
    fn documents(&self, manifest: &str) -> Vec<String> {
        let replacement = format!("${{1}}{}${{2}}", self.options.name);
        let mut documents = Vec::new();
        // As Helm splits them.
        for document in format!("\n{manifest}").split("\n---").filter(|document| !document.trim().is_empty()) {
            documents.push(match &self.field {
                Some(field) => field.replace_all(document, replacement.as_str()).into_owned(),
                None => document.to_owned(),
            });
        }
        documents
    }

    /// The documents that the copy may have; `None` if there are none. Those that point to `avoided` are removed too.
    fn rewrite_manifest(
        &self,
        manifest: &str,
        avoided: Option<&Original<'_>>,
        removed: &mut BTreeSet<String>,
    ) -> Option<String> {
        let mut kept = String::new();
        for document in self.documents(manifest) {
            let Some(object) = parse(&document) else {
                removed.insert("a document that cannot be parsed".to_owned());
                continue;
            };
            if object.is_null() {
                continue;
            }
            let would_reach = avoided.is_some_and(|original| {
                !original.in_object(&object).is_empty()
                    || as_setting(&object).is_some_and(|setting| !original.in_settings(&setting).is_empty())
            });
            if self.is_in_copy(&object) && !would_reach {
                kept += &format!("---\n{}\n", document.trim_start_matches(['\r', '\n']));
            } else {
                let name = object["metadata"]["name"].as_str().unwrap_or_default();
                removed.insert(format!("{} {name}", group_and_kind(&object).1));
            }
        }
        (!kept.is_empty()).then_some(kept)
    }

    /// Whether an object of a manifest is certainly in the copy. Charts also give a namespace to cluster-wide objects.
    fn is_in_copy(&self, object: &Value) -> bool {
        let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
        let is_namespaced = match objects::kind::by_kind(version, kind) {
            Some(kind) => kind.namespaced,
            None => self.kinds.contains(&group_and_kind(object)),
        };
        let namespace = &object["metadata"]["namespace"];
        is_namespaced && (namespace.is_null() || *namespace == "" || *namespace == self.options.name)
    }
}

/// The object of a manifest, if it is a ConfigMap or a Secret.
fn as_setting(object: &Value) -> Option<BackedUp> {
    let resource = match object["kind"].as_str()? {
        "ConfigMap" => "configmaps",
        "Secret" => "secrets",
        _ => return None,
    };
    Some(BackedUp { resource: resource.to_owned(), object: object.clone() })
}

fn group_and_kind(object: &Value) -> (String, String) {
    let version = object["apiVersion"].as_str().unwrap_or_default();
    let group = version.split_once('/').map_or("", |(group, _)| group);
    (group.to_owned(), object["kind"].as_str().unwrap_or_default().to_owned())
}

/// Null for a document that has only comments. Charts often repeat a key, which Helm accepts.
fn parse(document: &str) -> Option<Value> {
    let options = serde_saphyr::options! { duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins };
    let parsed: Option<Value> = serde_saphyr::from_str_with_options(document, options).ok()?;
    Some(parsed.unwrap_or_default())
}

/// The record in the key `release`. A Secret adds its own base64.
fn decode(text: &str, is_secret: bool) -> Option<Value> {
    let mut bytes = STANDARD.decode(text).ok()?;
    if is_secret {
        bytes = STANDARD.decode(bytes).ok()?;
    }
    if bytes.starts_with(&GZIP_MAGIC) {
        let mut plain = Vec::new();
        GzDecoder::new(bytes.as_slice()).take(RECORD_BYTES_MAX).read_to_end(&mut plain).ok()?;
        bytes = plain;
    }
    serde_json::from_slice(&bytes).ok().filter(Value::is_object)
}

fn encode(record: &Value, is_secret: bool) -> Option<String> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(record.to_string().as_bytes()).ok()?;
    let text = STANDARD.encode(encoder.finish().ok()?);
    Some(if is_secret { STANDARD.encode(text) } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record in the copy `test` of the namespace `shop`, and the notes.
    fn moved(resource: &str, text: String) -> (Option<Value>, String) {
        let backed_up = |resource: &str, object: Value| BackedUp { resource: resource.to_owned(), object };
        let all = [
            backed_up("namespaces", json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})),
            backed_up("ships.example.com", json!({"apiVersion": "example.com/v1", "kind": "Ship"})),
        ];
        let metadata = json!({"name": "db.v1", "labels": {"owner": "helm", "name": "db"}});
        let mut one = backed_up(resource, json!({"kind": "Secret", "metadata": metadata, "data": {"release": text}}));
        assert!(one.is_helm_release());
        let original = Original::new(&all);
        let options = CopyOptions { name: "test", keeps_references: false, command_to_keep: "" };
        let mut releases = Releases::new(&original, &all, &options);
        let is_kept = releases.move_to_copy(&mut one);
        let record = is_kept.then(|| decode(one.text("/data/release"), resource == "secrets").unwrap());
        (record, releases.notes().join(" "))
    }

    #[test]
    fn record_has_only_objects_of_the_copy() {
        let kept = [
            "# Source: a\napiVersion: v1\nkind: Service\nmetadata:\n  name: plain\n  namespace: shop\nmode: 0644",
            "apiVersion: v1\r\nkind: Secret\r\nmetadata:\r\n  namespace: 'shop' # own\r\n  name: a\r\n  name: twice",
            "# Source: b\n{apiVersion: apps/v1, kind: Deployment, metadata: {namespace: \"shop\", name: flow}}",
            "apiVersion: example.com/v1\nkind: Ship\nmetadata: {name: implied}",
        ];
        let removed = [
            "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: wide, namespace: shop}",
            "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}",
            "apiVersion: v1\nkind: Secret\nmetadata: {name: far, namespace: shop-2}",
            "apiVersion: example.com/v1\nkind: Fleet\nmetadata: {name: unknown, namespace: shop}",
            "apiVersion: v1\nkind: Secret\nname: &own shop\nmetadata: {name: alias, namespace: *own}",
            "# only a comment",
            "{",
        ];
        let joined =
            |documents: &[&str]| documents.iter().map(|one| format!("---\n{one}\n")).collect::<Vec<_>>().concat();
        let hook = |host: &str| {
            let manifest =
                format!("apiVersion: batch/v1\nkind: Job\nmetadata:\n  namespace: shop\nspec: {{args: [{host}]}}");
            json!({"manifest": manifest})
        };
        let record = json!({"namespace": "shop", "version": 3, "manifest": joined(&kept) + &joined(&removed),
            "hooks": [hook("db.shop.svc"), hook("db")]});
        for resource in ["secrets", "configmaps"] {
            let (record, notes) = moved(resource, encode(&record, resource == "secrets").unwrap());
            let record = record.unwrap();
            assert!(record["namespace"] == "test" && record["version"] == 3, "{record}");
            assert_eq!(record["manifest"], joined(&kept).replace("shop", "test"));
            let hook = "---\napiVersion: batch/v1\nkind: Job\nmetadata:\n  namespace: test\nspec: {args: [db]}\n";
            assert_eq!(record["hooks"], json!([{"manifest": hook}]));
            assert!(notes.contains("ClusterRole wide"), "{notes}");
        }
    }

    #[test]
    fn hook_is_removed_with_its_secret_that_points_to_the_original() {
        let hook = |object: Value| json!({"manifest": object.to_string()});
        let secret = |name: &str, field: &str, host: &str| {
            hook(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, field: {"host": host}}))
        };
        let job = |name: &str| {
            let spec = json!({"envFrom": [{"secretRef": {"name": name}}]});
            hook(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}))
        };
        let hooks = [
            job("encoded"),
            secret("encoded", "data", &STANDARD.encode("db.shop.svc")),
            job("plain"),
            secret("plain", "stringData", "db.shop.svc"),
            job("harmless"),
            secret("harmless", "data", &STANDARD.encode("db")),
        ];
        let (record, _) = moved("secrets", encode(&json!({"hooks": hooks}), true).unwrap());
        let record = record.unwrap();
        let kept = record["hooks"].as_array().unwrap();
        assert!(kept.len() == 2 && kept.iter().all(|hook| hook.to_string().contains("harmless")), "{record}");
    }

    #[test]
    fn unreadable_record_is_left_out() {
        let (record, notes) = moved("secrets", STANDARD.encode("not a release"));
        assert!(record.is_none() && notes.contains("Secret db.v1 is left out"), "{notes}");
    }
}
