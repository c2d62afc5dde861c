//! The declaration of a built-in kind: its names, defaults, validation, update strategy and printed columns.
//!
//! A declaration says only what differs from [`Declaration::plain`]. Functions in it get decoded values. Decoding has
//! refused values of the wrong type, and yet no function may panic on them.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::columns::{CREATED_AT, Column, NAME};
use crate::validation::{Faults, names};

/// Metadata that users write, for [`Declaration::reset_on_status_update`] of kinds whose `/status` takes the status
/// alone (upstream: `ResetObjectMetaForStatus`).
pub(super) const USER_METADATA: &[&str] = &["labels", "annotations", "finalizers", "ownerReferences"];

/// Adds warnings about an accepted object. The second argument is the object that it replaces, if there is one.
pub(crate) type Warn = fn(&mut Vec<String>, Option<&Value>, &Value);

/// Adds the errors of an object. The second argument is the object that it replaces, if there is one.
pub(crate) type Check = fn(&mut Faults, Option<&Value>, &Value);

/// One built-in kind in one version.
pub(crate) struct Declaration {
    /// API group; empty for the core group.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// Kind as manifests spell it.
    pub kind: &'static str,
    /// Plural, as in URLs.
    pub plural: &'static str,
    /// Short names, as `po`.
    pub short_names: &'static [&'static str],
    /// Categories, as `all`.
    pub categories: &'static [&'static str],
    /// Whether objects live in a namespace.
    pub namespaced: bool,
    /// Package of the kind's message in the field table; empty where it follows from the group.
    pub package: &'static str,
    /// Group and plural under which the objects are stored, where these are another kind's; with [`Self::conversion`].
    pub stored_as: Option<(&'static str, &'static str)>,
    /// Conversion to and from the stored version; `None` for the stored version itself.
    pub conversion: Option<Conversion>,
    /// Whether there is `/status`: then updates of the object ignore the status, and updates of the status ignore the
    /// rest.
    pub status: bool,
    /// Whether there is `/scale`.
    pub scale: bool,
    /// Subresources other than `/status` and `/scale`.
    pub subresources: &'static [Subresource],
    /// Whether `metadata.generation` counts changes of all but metadata and status.
    pub generation: bool,
    /// Fields that field selectors may name, besides name and namespace.
    pub selectable_fields: &'static [&'static str],
    /// Other names of selectable fields: what a selector says, and the field of the stored version that it means.
    pub selectable_aliases: &'static [(&'static str, &'static str)],

    /// What is wrong with the name of an object.
    pub validate_name: fn(&str) -> Vec<String>,
    /// Defaults that are constants, by path.
    pub defaults: &'static [(&'static str, DefaultValue)],
    /// Sets defaults that depend on other fields, after the constants.
    pub set_defaults: Option<fn(&mut Map<String, Value>)>,
    /// Sets what upstream's admission plug-ins write into new objects.
    pub admission_defaults: Option<fn(&mut Map<String, Value>)>,

    /// Validates a new object; an updated one as well, unless there is [`Self::validate_update`].
    pub validate: Option<fn(&mut Faults, &Value)>,
    /// Validates an update, from the old object to the new one.
    pub validate_update: Option<fn(&mut Faults, &Value, &Value)>,
    /// Validates an update that leaves the spec as it is, in place of the two above: frequent updates of the status need
    /// not check a pod spec again.
    pub validate_without_spec: Option<fn(&mut Faults, &Value, &Value)>,
    /// Further rules for writes through this version, which is not the stored one. The objects are in the stored one.
    pub validate_version: Option<Check>,
    /// Rules that only upstream enforces. The writer gets their errors as warnings.
    pub tolerated: Option<Check>,
    /// Fields that no update may change.
    pub immutable: &'static [&'static str],
    /// Adds the warnings that the writer of an accepted object gets.
    pub warn: Option<Warn>,
    /// The warning that every caller gets; empty for kinds that are not deprecated.
    pub deprecated: &'static str,

    /// Prepares a new object, where that is more than giving it an empty status.
    pub prepare_create: Option<fn(&mut Value)>,
    /// Copies from the old object what an update does not change, besides the status.
    pub prepare_update: Option<fn(&Value, &mut Value)>,
    /// Copies from the old status what an update of the status does not change.
    pub prepare_status_update: Option<fn(&Value, &mut Value)>,
    /// Fields of metadata that an update of the status does not change.
    pub reset_on_status_update: &'static [&'static str],
    /// When an object without finalizers is removed.
    pub removal: Removal,
    /// Whether a deletion without a propagation policy orphans the dependents.
    pub orphans_dependents: bool,
    /// Whether an update must name the resource version that it replaces (upstream: no `AllowUnconditionalUpdate`).
    pub requires_resource_version: bool,
    /// Whether a PUT creates an object that does not exist (upstream: `AllowCreateOnUpdate`).
    pub creates_on_update: bool,
    /// Whether a deletion answers with the object instead of a Status (upstream: `ReturnDeletedObject`).
    pub returns_deleted: bool,
    /// Whether the kind has the verb `deletecollection`.
    pub deletes_collection: bool,

    /// Whether this version of Barque only stores the objects: their writers get a warning.
    pub stored_only: bool,

    /// Printed columns, each with its cell.
    pub columns: &'static [Column],
    /// All cells of a row, for kinds whose cells are computed together.
    pub cells: Option<fn(&Value, Timestamp) -> Vec<Value>>,
    /// Conditions of a row.
    pub row_conditions: Option<fn(&Value) -> Vec<Value>>,
}

/// Conversion between a version of a kind and the stored one. What one version cannot express is kept in annotations,
/// as upstream does.
#[derive(Clone, Copy)]
pub(crate) struct Conversion {
    /// API version and kind of the stored version.
    pub stored: (&'static str, &'static str),
    /// Converts to the stored version.
    pub to_stored: fn(&mut Map<String, Value>),
    /// Converts from the stored version.
    pub from_stored: fn(&mut Map<String, Value>),
}

/// When a deleted object without finalizers is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// At once.
    Immediate,
    /// When the deletion grace period is over, which another DELETE with a period of 0 says.
    AfterGracePeriod,
    /// When `spec.finalizers` is empty, which `/finalize` says.
    AfterFinalize,
}

impl Declaration {
    /// A namespaced kind of which nothing is special.
    pub const fn plain(group: &'static str, version: &'static str, kind: &'static str, plural: &'static str) -> Self {
        Self {
            group,
            version,
            kind,
            plural,
            short_names: &[],
            categories: &[],
            namespaced: true,
            package: "",
            stored_as: None,
            conversion: None,
            status: false,
            scale: false,
            subresources: &[],
            generation: false,
            selectable_fields: &[],
            selectable_aliases: &[],
            validate_name: names::dns_subdomain,
            defaults: &[],
            set_defaults: None,
            admission_defaults: None,
            validate: None,
            validate_update: None,
            validate_without_spec: None,
            validate_version: None,
            tolerated: None,
            immutable: &[],
            warn: None,
            deprecated: "",
            prepare_create: None,
            prepare_update: None,
            prepare_status_update: None,
            reset_on_status_update: &[],
            removal: Removal::Immediate,
            orphans_dependents: false,
            requires_resource_version: false,
            creates_on_update: false,
            returns_deleted: false,
            deletes_collection: true,
            stored_only: false,
            columns: &[NAME, CREATED_AT],
            cells: None,
            row_conditions: None,
        }
    }

    /// A cluster-scoped kind of which nothing else is special.
    pub const fn cluster(group: &'static str, version: &'static str, kind: &'static str, plural: &'static str) -> Self {
        Self { namespaced: false, ..Self::plain(group, version, kind, plural) }
    }
}

/// A constant default: the value of an absent field whose parent exists.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DefaultValue {
    /// A string.
    Text(&'static str),
    /// A number.
    Number(i64),
    /// A number whose zero value counts as absent: the field is no pointer upstream.
    NonZero(i64),
    /// A boolean.
    Flag(bool),
    /// An empty object: upstream always has structs that are no pointers.
    Struct,
}

impl DefaultValue {
    pub(crate) fn value(self) -> Value {
        match self {
            Self::Text(text) => json!(text),
            Self::Number(number) | Self::NonZero(number) => json!(number),
            Self::Flag(flag) => json!(flag),
            Self::Struct => json!({}),
        }
    }
}

/// A subresource with a name and verbs of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subresource {
    /// Name after the slash.
    pub name: &'static str,
    /// Group of the objects that are sent and returned; empty for the parent's own.
    pub group: &'static str,
    /// Version of these objects.
    pub version: &'static str,
    /// Kind of these objects.
    pub kind: &'static str,
    /// Verbs, as discovery lists them.
    pub verbs: &'static [&'static str],
}

impl Subresource {
    /// `/proxy`, with the kind of its options.
    pub(crate) const fn proxy(kind: &'static str) -> Self {
        let verbs = &["create", "delete", "get", "patch", "update"];
        Self { name: "proxy", group: "", version: "v1", kind, verbs }
    }
}
