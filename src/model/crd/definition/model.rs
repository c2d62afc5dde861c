//! A CustomResourceDefinition in a typed form.

use std::sync::{Arc, LazyLock};

use objects::merge_schema::MergeSchema;
use objects::{CompactSort, Kind};
use serde_json::Value;

use crate::columns::Column;
use crate::json::{list, texts};
use crate::scale::Scale;
use crate::{Error, RuleCompiler, Schema};
use crate::{ownership, rules};

/// The kind CustomResourceDefinition, from the registry of kinds.
pub fn kind() -> &'static Arc<Kind> {
    static KIND: LazyLock<Arc<Kind>> = LazyLock::new(|| {
        let listed = objects::kind::by_kind("apiextensions.k8s.io/v1", "CustomResourceDefinition");
        Arc::clone(listed.expect("the registry lists the kind of definitions"))
    });
    &KIND
}

/// A definition in a typed form.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    /// API group.
    pub group: String,
    /// Plural, as in URLs.
    pub plural: String,
    /// Singular.
    pub singular: String,
    /// Short names.
    pub short_names: Vec<String>,
    /// Categories.
    pub categories: Vec<String>,
    /// Kind, as manifests spell it.
    pub kind: String,
    /// Kind of lists.
    pub list_kind: String,
    /// Whether objects live in a namespace.
    pub namespaced: bool,
    /// The versions, in the order of the definition.
    pub versions: Vec<Version>,
    /// How objects are converted between versions.
    pub conversion: Conversion,
}

/// How objects are converted between versions.
#[derive(Debug, Clone, PartialEq)]
pub enum Conversion {
    /// Only `apiVersion` changes.
    None,
    /// A webhook converts them: `spec.conversion.webhook`, with `clientConfig` and `conversionReviewVersions`.
    Webhook(Value),
}

/// One version of a definition.
#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    /// Its name, as `v1`.
    pub name: String,
    /// Whether it is served.
    pub served: bool,
    /// Whether it is the storage version; exactly one is.
    pub storage: bool,
    /// The warning to clients when it is deprecated.
    pub deprecation: Option<String>,
    /// The schema of its objects.
    pub schema: Arc<Schema>,
    /// How its fields are owned and merged.
    pub structure: Arc<MergeSchema>,
    /// Whether `/status` exists.
    pub has_status: bool,
    /// The paths of `/scale`.
    pub scale: Option<Scale>,
    /// Columns of its table besides the name; the age when the definition has none.
    pub columns: Vec<Column>,
    /// Paths that field selectors may name, as `.spec.a`.
    pub selectable: Vec<String>,
}

impl Definition {
    /// Reads a definition that has been validated. `compiler` compiles its rules; without it, objects of a
    /// version that has rules are refused.
    ///
    /// # Errors
    /// The first part that cannot be read; a validated definition has none.
    pub fn read(definition: &Value, compiler: Option<&dyn RuleCompiler>) -> Result<Self, Error> {
        let spec = &definition["spec"];
        let names = &spec["names"];
        let needed = |value: &Value, what: &'static str| {
            value.as_str().filter(|text| !text.is_empty()).map(str::to_owned).ok_or(Error::Missing(what))
        };
        let kind = needed(&names["kind"], "spec.names.kind")?;
        let group = needed(&spec["group"], "spec.group")?;
        let conversion = match spec["conversion"]["strategy"].as_str() {
            Some("Webhook") => Conversion::Webhook(spec["conversion"]["webhook"].clone()),
            _ => Conversion::None,
        };
        let versions: Result<Vec<Version>, Error> =
            list(&spec["versions"]).iter().map(|version| Version::read(version, &group, &kind, compiler)).collect();
        Ok(Self {
            plural: needed(&names["plural"], "spec.names.plural")?,
            singular: names["singular"].as_str().map_or_else(|| kind.to_lowercase(), str::to_owned),
            short_names: texts(&names["shortNames"]),
            categories: texts(&names["categories"]),
            list_kind: names["listKind"].as_str().map_or_else(|| format!("{kind}List"), str::to_owned),
            namespaced: spec["scope"] == "Namespaced",
            versions: versions?,
            conversion,
            group,
            kind,
        })
    }

    /// A version by its name, served or not.
    pub fn version(&self, name: &str) -> Option<&Version> {
        self.versions.iter().find(|version| version.name == name)
    }

    /// The storage version.
    pub fn storage(&self) -> Option<&Version> {
        self.versions.iter().find(|version| version.storage)
    }

    /// The served versions in the order of discovery: stable before beta before alpha, later before earlier; the first
    /// is the preferred one (`apimachinery/pkg/version/helpers.go`).
    pub fn served(&self) -> Vec<&Version> {
        let mut served: Vec<&Version> = self.versions.iter().filter(|version| version.served).collect();
        served.compact_sort_by(|a, b| version_order(&a.name, &b.name));
        served
    }

    /// The kind of one version.
    pub fn kind_of(&self, version: &Version) -> Kind {
        let mut kind = Kind::undeclared(&self.group, &version.name, &self.kind, &self.plural, self.namespaced);
        kind.singular = self.singular.clone();
        kind.short_names = self.short_names.clone();
        kind.categories = self.categories.clone();
        kind.list_kind = self.list_kind.clone();
        kind.has_status = version.has_status;
        kind.has_scale = version.scale.is_some();
        kind.counts_generation = true;
        kind.field_selectors =
            version.selectable.iter().map(|path| crate::selectable::label(path).to_owned()).collect();
        kind
    }
}

impl Version {
    fn read(version: &Value, group: &str, kind: &str, compiler: Option<&dyn RuleCompiler>) -> Result<Self, Error> {
        let name = version["name"].as_str().ok_or(Error::Missing("spec.versions[].name"))?.to_owned();
        let mut schema = match &version["schema"]["openAPIV3Schema"] {
            Value::Null => Schema::default(),
            schema => Schema::parse(schema)?,
        };
        if let Some(compiler) = compiler {
            // A rule that does not compile stays without a program, so that its objects are refused.
            drop(rules::compile(&mut schema, Some(compiler), true, &crate::field_path::FieldPath::ROOT));
        }
        let deprecation = (version["deprecated"] == true).then(|| match version["deprecationWarning"].as_str() {
            Some(text) => text.to_owned(),
            None => format!("{group}/{name} {kind} is deprecated"),
        });
        let subresources = &version["subresources"];
        let columns = match list(&version["additionalPrinterColumns"]) {
            [] => vec![Column::age()],
            columns => columns.iter().map(Column::read).collect(),
        };
        Ok(Self {
            served: version["served"] == true,
            storage: version["storage"] == true,
            deprecation,
            has_status: subresources["status"].is_object(),
            scale: Scale::read(&subresources["scale"]),
            columns,
            selectable: list(&version["selectableFields"])
                .iter()
                .filter_map(|field| field["jsonPath"].as_str().map(str::to_owned))
                .collect(),
            structure: Arc::new(ownership::of_object(&schema)),
            schema: Arc::new(schema),
            name,
        })
    }
}

/// The order of versions in discovery, the preferred one first.
pub fn version_order(a: &str, b: &str) -> std::cmp::Ordering {
    priority(b).cmp(&priority(a)).then_with(|| a.cmp(b))
}

/// The sort key of a version: whether its name has Kubernetes' form, its stability, its numbers.
fn priority(name: &str) -> (bool, u8, u64, u64) {
    let parsed = || {
        let rest = name.strip_prefix('v')?;
        let end = rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len());
        let major = rest[..end].parse().ok()?;
        let rest = &rest[end..];
        if rest.is_empty() {
            return Some((true, 2, major, 0));
        }
        let (stability, minor) = match (rest.strip_prefix("beta"), rest.strip_prefix("alpha")) {
            (Some(minor), _) => (1, minor),
            (_, Some(minor)) => (0, minor),
            _ => return None,
        };
        let minor = if minor.is_empty() { 0 } else { minor.parse().ok()? };
        Some((true, stability, major, minor))
    };
    parsed().unwrap_or((false, 0, 0, 0))
}
