//! The registry of served kinds: names, scope, subresources and API versions.

use std::fmt;
use std::sync::{Arc, LazyLock};

use serde_json::Value;

pub use crate::kinds::declaration::Subresource;
use crate::{CustomKind, Resource};

use crate::kinds::ALL;
use crate::kinds::declaration::Declaration;
use crate::kinds::scale::SCALE;

/// One kind in one version that the API serves.
#[derive(Clone)]
pub struct Kind {
    /// API group; empty for the core group.
    pub group: String,
    /// API version, as `v1`.
    pub version: String,
    /// Kind as manifests spell it, as `Pod`.
    pub kind: String,
    /// Plural, as in URLs.
    pub plural: String,
    /// Singular, as `kubectl get pod` spells it.
    pub singular: String,
    /// Kind of lists, as `PodList`.
    pub list_kind: String,
    /// Short names, as `po`.
    pub short_names: Vec<String>,
    /// Categories, as `all`.
    pub categories: Vec<String>,
    /// Whether objects live in a namespace.
    pub namespaced: bool,
    /// Name of the kind's message in the field table, as `k8s.io.api.core.v1.Pod`.
    pub message: String,
    /// Whether `/status` exists: then updates of the object ignore the status, and updates of the status ignore the
    /// rest.
    pub has_status: bool,
    /// Whether `/scale` exists (autoscaling/v1).
    pub has_scale: bool,
    /// Whether `metadata.generation` counts changes of the spec.
    pub counts_generation: bool,
    /// Fields that field selectors may name, besides `metadata.name` and `metadata.namespace`; dotted JSON paths.
    pub field_selectors: Vec<String>,
    /// Subresources that are neither `/status` nor `/scale`.
    pub subresources: &'static [Subresource],
    /// The behaviour of a custom resource; `None` for built-in kinds.
    pub custom: Option<Arc<dyn CustomKind>>,
    pub(crate) declared: &'static Declaration,
    /// Shared by the keys of its objects.
    resource: Resource,
}

/// Kinds that are sent and returned but never stored: `(group, plural, kind)`, version v1. `bindings` is the old form
/// of `pods/NAME/binding`.
pub const REVIEWS: &[(&str, &str, &str)] = &[
    ("", "bindings", "Binding"),
    ("authentication.k8s.io", "selfsubjectreviews", "SelfSubjectReview"),
    ("authentication.k8s.io", "tokenreviews", "TokenReview"),
    ("authorization.k8s.io", "localsubjectaccessreviews", "LocalSubjectAccessReview"),
    ("authorization.k8s.io", "selfsubjectaccessreviews", "SelfSubjectAccessReview"),
    ("authorization.k8s.io", "selfsubjectrulesreviews", "SelfSubjectRulesReview"),
    ("authorization.k8s.io", "subjectaccessreviews", "SubjectAccessReview"),
];

impl Kind {
    /// `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { [self.group.as_str(), "/", &self.version].concat() }
    }

    /// The resource under which this kind's objects are stored.
    pub fn resource(&self) -> Resource {
        self.resource.clone()
    }

    /// Whether objects are sent as they are stored. Custom resources are converted and defaulted whenever they are
    /// read.
    pub fn is_served_as_stored(&self) -> bool {
        self.is_stored() && self.custom.is_none()
    }

    /// Whether objects are stored in this version; other versions of the kind are converted.
    pub fn is_stored(&self) -> bool {
        self.declared.conversion.is_none()
    }

    /// Whether an update must name the resource version that it replaces.
    pub fn requires_resource_version(&self) -> bool {
        self.custom.is_some() || self.declared.requires_resource_version
    }

    /// Whether an update creates an object that does not exist.
    pub fn creates_on_update(&self) -> bool {
        self.declared.creates_on_update
    }

    /// Whether a deletion answers with the deleted object instead of a Status.
    pub fn returns_deleted(&self) -> bool {
        self.declared.returns_deleted
    }

    /// Whether the kind has the verb `deletecollection`.
    pub fn deletes_collection(&self) -> bool {
        self.declared.deletes_collection
    }

    /// The warning that every caller gets, where the kind or its version is deprecated.
    pub fn deprecation_warning(&self) -> Option<&str> {
        match &self.custom {
            Some(custom) => custom.deprecation_warning(),
            None => Some(self.declared.deprecated).filter(|words| !words.is_empty()),
        }
    }

    /// The warning that writers get, where objects of the kind are stored without any effect.
    pub fn stored_only_warning(&self) -> Option<String> {
        let told = || format!("this version of Barque stores {} but does not act on them", self.resource());
        self.declared.stored_only.then(told)
    }

    /// The kind in its stored version: itself for most kinds.
    pub fn stored(&self) -> &Kind {
        let stored = self.declared.conversion.and_then(|conversion| by_kind(conversion.stored.0, conversion.stored.1));
        stored.map_or(self, |kind| &**kind)
    }

    /// Converts an object of this version to the stored one, with its `apiVersion` and `kind`.
    pub fn to_stored(&self, value: &mut Value) {
        if let (Some(conversion), Some(map)) = (self.declared.conversion, value.as_object_mut()) {
            (conversion.to_stored)(map);
            map.insert("apiVersion".into(), Value::from(conversion.stored.0));
            map.insert("kind".into(), Value::from(conversion.stored.1));
        }
    }

    /// Converts a stored object to this version, with its `apiVersion` and `kind`.
    pub fn from_stored(&self, value: &mut Value) {
        if let Some(custom) = &self.custom {
            return custom.convert_stored(value);
        }
        if let (Some(conversion), Some(map)) = (self.declared.conversion, value.as_object_mut()) {
            (conversion.from_stored)(map);
            map.insert("apiVersion".into(), Value::from(self.api_version()));
            map.insert("kind".into(), Value::from(self.kind.as_str()));
        }
    }

    /// A kind without a declaration, as a custom resource is. The caller sets all other fields. Only the metadata of
    /// its objects is known.
    pub fn undeclared(group: &str, version: &str, kind: &str, plural: &str, namespaced: bool) -> Self {
        static PLAIN: Declaration = Declaration {
            reset_on_status_update: &["labels", "annotations", "finalizers", "ownerReferences", "generateName"],
            ..Declaration::plain("", "", "", "")
        };
        Self {
            group: group.into(),
            version: version.into(),
            kind: kind.into(),
            plural: plural.into(),
            singular: kind.to_lowercase(),
            list_kind: format!("{kind}List"),
            namespaced,
            message: String::new(),
            resource: Resource::new(group, plural),
            ..Self::of(&PLAIN)
        }
    }

    fn of(declared: &'static Declaration) -> Self {
        let strings = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        let package = match (declared.package, declared.group) {
            ("", "") => "k8s.io.api.core".to_owned(),
            ("", group) => format!("k8s.io.api.{}", group.split('.').next().unwrap_or(group)),
            (package, _) => package.to_owned(),
        };
        let (group, plural) = declared.stored_as.unwrap_or((declared.group, declared.plural));
        Self {
            resource: Resource::new(group, plural),
            group: declared.group.into(),
            version: declared.version.into(),
            kind: declared.kind.into(),
            plural: declared.plural.into(),
            singular: declared.kind.to_lowercase(),
            list_kind: format!("{}List", declared.kind),
            short_names: strings(declared.short_names),
            categories: strings(declared.categories),
            namespaced: declared.namespaced,
            message: format!("{package}.{}.{}", declared.version, declared.kind),
            has_status: declared.status,
            has_scale: declared.scale,
            counts_generation: declared.generation,
            field_selectors: strings(declared.selectable_fields),
            subresources: declared.subresources,
            custom: None,
            declared,
        }
    }
}

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        (&self.group, &self.version, &self.kind) == (&other.group, &other.version, &other.kind)
    }
}

impl Eq for Kind {}

impl fmt::Debug for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.api_version(), self.kind)
    }
}

/// All built-in kinds, in the order of discovery; the stored version of a kind before its others.
pub fn all() -> &'static [Arc<Kind>] {
    &KINDS
}

/// All built-in kinds in their stored version: each object is of exactly one of them.
pub fn stored() -> impl Iterator<Item = &'static Arc<Kind>> {
    KINDS.iter().filter(|kind| kind.is_stored())
}

/// The kind at `/apis/GROUP/VERSION/PLURAL`; the core group is empty.
pub fn by_plural(group: &str, version: &str, plural: &str) -> Option<&'static Arc<Kind>> {
    KINDS.iter().find(|kind| kind.plural == plural && kind.group == group && kind.version == version)
}

/// The kind that a manifest names with `apiVersion` and `kind`.
pub fn by_kind(api_version: &str, kind: &str) -> Option<&'static Arc<Kind>> {
    let (group, version) =
        api_version.split_once('/').filter(|(group, _)| !group.is_empty()).unwrap_or(("", api_version));
    KINDS.iter().find(|candidate| candidate.kind == kind && candidate.group == group && candidate.version == version)
}

/// The kind that `/scale` takes and returns. It is never stored, so it is not in [`all`].
pub fn scale() -> &'static Kind {
    static KIND: LazyLock<Kind> = LazyLock::new(|| Kind::of(&SCALE));
    &KIND
}

/// The kind (in its stored version) of a resource.
pub fn by_resource(resource: &Resource) -> Option<&'static Arc<Kind>> {
    KINDS.iter().find(|kind| kind.resource == *resource && kind.is_stored())
}

static KINDS: LazyLock<Vec<Arc<Kind>>> =
    LazyLock::new(|| ALL.iter().map(|declared| Arc::new(Kind::of(declared))).collect());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_found_by_each_of_their_names() {
        let deployment = by_kind("apps/v1", "Deployment").expect("served");
        assert_eq!(deployment.message, "k8s.io.api.apps.v1.Deployment");
        assert_eq!(by_plural("apps", "v1", "deployments"), Some(deployment));
        assert_eq!(by_resource(&deployment.resource()), Some(deployment));
        assert_eq!(by_kind("v1", "Deployment"), None);
    }

    #[test]
    fn kind_names_are_unique() {
        let mut plurals: Vec<(&str, &str, &str)> = Vec::new();
        for kind in all() {
            let plural = (kind.group.as_str(), kind.version.as_str(), kind.plural.as_str());
            assert!(!plurals.contains(&plural), "{kind:?}");
            plurals.push(plural);
            assert_eq!(by_kind(&kind.api_version(), &kind.kind), Some(kind));
            // A resource leads to the one form that is stored, also from the other forms.
            let stored = by_resource(&kind.resource()).unwrap_or_else(|| panic!("{kind:?} is stored nowhere"));
            assert_eq!(stored.resource(), kind.resource());
            assert_eq!(**stored, *kind.stored());
        }
    }
}
