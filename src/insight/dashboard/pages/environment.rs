//! The environment variables of a pod's containers, with their sources. A Secret's values never enter this page.

use std::collections::{BTreeMap, HashMap};

use explain::text::{counted, shortened};
use explain::{Inspector, Lookup};
use k8s_openapi::api::core::v1::{ConfigMap, EnvFromSource, EnvVar, Pod, Secret};
use maud::{Html, html};
use objects::Key;
use state::Stored;

use super::data::readable;
use crate::widgets::link;

/// The most variables and `envFrom` entries of a pod that are read.
const ENTRIES_MAX: usize = 500;
/// The most ConfigMaps and Secrets that are decoded.
const SOURCES_MAX: usize = 32;
/// Longer values are cut.
const VALUE_CHARS_MAX: usize = 300;
/// A container with more variables is folded.
const UNFOLDED_MAX: usize = 12;

/// What the page can say about a value.
#[derive(Debug, Clone)]
enum Content {
    Text(String),
    /// The reason why no text is shown.
    Remark(&'static str),
}

/// The keys of a ConfigMap or Secret, or the reason why they are unknown.
type Entries = Result<BTreeMap<String, Content>, &'static str>;

struct Variable {
    content: Content,
    source: Html,
}

/// Resolves the variables of one pod, within the limits.
struct Resolver<'v, 'a> {
    view: &'v Inspector<'a>,
    namespace: &'v str,
    sources: HashMap<Key, Entries>,
    entries_read: usize,
}

impl Resolver<'_, '_> {
    /// Counts an entry, and returns whether it is within the limit.
    fn may_read_entry(&mut self) -> bool {
        self.entries_read += 1;
        self.entries_read <= ENTRIES_MAX
    }

    fn entries(&mut self, key: &Key) -> Result<&BTreeMap<String, Content>, &'static str> {
        if self.sources.len() >= SOURCES_MAX && !self.sources.contains_key(key) {
            return Err("not looked up: the pod has too many sources");
        }
        let view = self.view;
        let entries = self.sources.entry(key.clone()).or_insert_with(|| match view.lookup(key) {
            Lookup::Found(stored) => decode(stored).ok_or("its source cannot be decoded"),
            Lookup::Missing => Err("its source does not exist"),
            Lookup::Hidden => Err("you may not read its source"),
        });
        entries.as_ref().map_err(|reason| *reason)
    }

    /// A ConfigMap or Secret, as a link if the caller can open it.
    fn name(&self, key: &Key) -> Html {
        let is_readable = self.view.lookup(key).found().is_some();
        html! { (self.view.name(key).kind) " " @if is_readable { (link(key)) } @else { (key.name) } }
    }

    fn key_of(&mut self, resource: &str, name: &str, entry: &str) -> Variable {
        let key = Key::new(resource, self.namespace, name);
        let content = match self.entries(&key) {
            Ok(entries) => entries.get(entry).cloned().unwrap_or(Content::Remark("its source has no such key")),
            Err(reason) => Content::Remark(reason),
        };
        Variable { content, source: html! { (self.name(&key)) ", key " (entry) } }
    }

    fn variable(&mut self, variable: &EnvVar) -> Variable {
        let at_start = |source: Html| Variable { content: Content::Remark("set when the container starts"), source };
        if let Some(from) = &variable.value_from {
            if let Some(selector) = &from.config_map_key_ref {
                return self.key_of("configmaps", &selector.name, &selector.key);
            }
            if let Some(selector) = &from.secret_key_ref {
                return self.key_of("secrets", &selector.name, &selector.key);
            }
            if let Some(selector) = &from.field_ref {
                return at_start(html! { "The pod's " (selector.field_path) });
            }
            if let Some(selector) = &from.resource_field_ref {
                return at_start(html! {
                    "The resource " (selector.resource)
                    @if let Some(container) = &selector.container_name { " of " (container) }
                });
            }
            if let Some(file) = &from.file_key_ref {
                return at_start(html! { "File " (file.path) " in volume " (file.volume_name) ", key " (file.key) });
            }
        }
        let text = shortened(variable.value.as_deref().unwrap_or_default(), VALUE_CHARS_MAX);
        Variable { content: Content::Text(text), source: html! { "The pod's spec" } }
    }

    /// Adds the keys of an `envFrom` entry that are not yet defined. Unknown keys are one row, named with an asterisk.
    fn add_source(&mut self, from: &EnvFromSource, variables: &mut BTreeMap<String, Variable>) {
        let key = match (&from.config_map_ref, &from.secret_ref) {
            (Some(source), _) => Key::new("configmaps", self.namespace, &source.name),
            (None, Some(source)) => Key::new("secrets", self.namespace, &source.name),
            (None, None) => return,
        };
        let prefix = from.prefix.as_deref().unwrap_or_default();
        let source = self.name(&key);
        let entries: Vec<(String, Content)> = match self.entries(&key) {
            Ok(all) => all.iter().take(ENTRIES_MAX).map(|(name, content)| (name.clone(), content.clone())).collect(),
            Err(reason) => vec![(format!("* ({}/{})", key.resource.as_str(), key.name), Content::Remark(reason))],
        };
        for (name, content) in entries {
            if !self.may_read_entry() {
                return;
            }
            variables.entry(format!("{prefix}{name}")).or_insert_with(|| Variable { content, source: source.clone() });
        }
    }

    /// A container's variables by name. `env` overrides `envFrom`, and a later entry an earlier one. So they are read
    /// backwards: if the limit is reached, no overridden value is shown.
    fn container(&mut self, env: &[EnvVar], env_from: &[EnvFromSource]) -> BTreeMap<String, Variable> {
        let mut variables = BTreeMap::new();
        for variable in env.iter().rev() {
            if self.may_read_entry() {
                variables.entry(variable.name.clone()).or_insert_with(|| self.variable(variable));
            }
        }
        for from in env_from.iter().rev() {
            if self.may_read_entry() {
                self.add_source(from, &mut variables);
            }
        }
        variables
    }
}

/// The keys that the agent turns into variables, which include a ConfigMap's binary data.
fn decode(stored: &Stored) -> Option<BTreeMap<String, Content>> {
    if stored.key.resource.as_str() == "secrets" {
        // Not `typed`, which would keep the decrypted Secret in memory.
        let keys = stored.decode::<Secret>().ok()?.data.unwrap_or_default().into_keys();
        return Some(keys.map(|key| (key, Content::Remark("hidden"))).collect());
    }
    let map = stored.typed::<ConfigMap>().ok()?;
    let texts =
        map.data.iter().flatten().map(|(key, text)| (key.clone(), Content::Text(shortened(text, VALUE_CHARS_MAX))));
    let binaries = map.binary_data.iter().flatten().map(|(key, _)| (key.clone(), Content::Remark("binary")));
    Some(texts.chain(binaries).collect())
}

/// The card of a pod's variables; nothing if it declares none.
pub(super) fn card(view: &Inspector<'_>, namespace: &str, pod: &Pod) -> Html {
    let Some(spec) = &pod.spec else { return html! {} };
    let declared = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let declared = declared.map(|one| (&one.name, &one.env, &one.env_from));
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|one| (&one.name, &one.env, &one.env_from));
    let mut resolver = Resolver { view, namespace, sources: HashMap::new(), entries_read: 0 };
    let mut containers = Vec::new();
    for (name, env, env_from) in declared.chain(ephemeral) {
        let variables = resolver.container(env.as_deref().unwrap_or_default(), env_from.as_deref().unwrap_or_default());
        if !variables.is_empty() {
            containers.push((name, variables));
        }
    }
    html! {
        @if !containers.is_empty() {
            section.card data-key="environment" {
                header { h2 { "Environment" } }
                @for (name, variables) in &containers {
                    details open[variables.len() <= UNFOLDED_MAX] data-key=(name) {
                        summary { span.headline { (name) } span.count { (counted(variables.len(), "variable")) } }
                        table.wrapped.stacked.variables { tbody {
                            @for (name, variable) in variables { (row(name, variable)) }
                        } }
                    }
                }
                @if resolver.entries_read > ENTRIES_MAX {
                    p.note { "The pod has more variables than this page shows. Its YAML names all their sources." }
                }
                @if !resolver.sources.is_empty() {
                    p.note { "ConfigMaps and Secrets are shown as they are now. A container reads them when it starts." }
                }
            }
        }
    }
}

fn row(name: &str, variable: &Variable) -> Html {
    html! {
        tr {
            td { code { (name) } }
            @match &variable.content {
                Content::Text(text) if text.is_empty() => td.muted { "empty" },
                Content::Text(text) => td { code { (readable(text)) } },
                Content::Remark(remark) => td.muted { (remark) },
            }
            td.muted { (variable.source) }
        }
    }
}
