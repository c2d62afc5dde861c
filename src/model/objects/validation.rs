//! Validation of objects, with upstream's rules, field paths and messages.
//!
//! Rules that all kinds share are here and in `metadata`, the others in the declaration of each kind (`kinds`).
//! Validation runs on decoded values after defaulting. Each broken rule adds a [`Cause`]; a valid object has none.
//! A rule that a release of Barque did not have gives only a warning, so that manifests keep working.
//! Whether the namespace exists, a name is taken or a quota is used up is checked by the store and by admission.

mod empty_collections;
mod metadata;
pub mod names;
mod object;
mod sent;

use std::collections::HashSet;
use std::fmt::Display;
use std::net::IpAddr;

use serde_json::Value;

pub use object::{
    Findings, check_create, check_update, check_version, create, ephemeral_containers, resize, update, warnings,
};
pub use sent::sent_warnings;

use crate::Cause;
use crate::quantity::Quantity;

/// Most errors that are reported: enough to correct a manifest, without an answer of a megabyte.
const CAUSES_MAX: usize = 100;

/// Most warnings about tolerated errors. Each is a header of the response.
const TOLERATED_MAX: usize = 20;

/// Most bytes that all annotations of an object may have together.
pub(crate) const ANNOTATIONS_MAX: usize = 256 * 1024;

/// The error for a missing value.
pub fn required(field: &str, detail: impl Display) -> Cause {
    cause("FieldValueRequired", field, "Required value", detail)
}

/// The error for a value that is not allowed here.
pub fn forbidden(field: &str, detail: impl Display) -> Cause {
    cause("FieldValueForbidden", field, "Forbidden", detail)
}

/// The error for an invalid value.
pub fn invalid(field: &str, value: &Value, detail: impl Display) -> Cause {
    cause("FieldValueInvalid", field, &format!("Invalid value: {}", shown(value)), detail)
}

/// The warning about an error that upstream refuses and Barque accepts.
pub fn tolerated(cause: &Cause) -> String {
    // The API server cuts warnings at 256 bytes, escapes included, which must spare the end.
    const BYTES_MAX: usize = 200;
    let without_examples = cause.message.split(" (e.g. '").next().unwrap_or_default();
    let mut text = format!("{}: {without_examples}", cause.field);
    if text.len() > BYTES_MAX {
        text.truncate(text.floor_char_boundary(BYTES_MAX));
        text.push_str("...");
    }
    format!("{text} (Kubernetes would refuse this)")
}

fn cause(reason: &str, field: &str, head: &str, detail: impl Display) -> Cause {
    let detail = detail.to_string();
    let message = if detail.is_empty() { head.to_owned() } else { format!("{head}: {detail}") };
    Cause { reason: reason.into(), message, field: field.into() }
}

/// A value as upstream prints it: text quoted, the rest plain; long ones cut.
fn shown(value: &Value) -> String {
    const SHOWN_MAX: usize = 512;
    let text = match value {
        Value::String(text) => format!("{text:?}"),
        other => other.to_string(),
    };
    match text.char_indices().nth(SHOWN_MAX) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}

/// The errors found so far.
///
/// Most checks take the path of a field as anything that displays: with `&format_args!(…)` it is formatted only for an
/// error.
#[derive(Default)]
pub(crate) struct Faults {
    causes: Vec<Cause>,
    /// Errors that become warnings.
    tolerated: Vec<Cause>,
}

impl Faults {
    #[cfg(test)]
    pub(crate) fn causes(&self) -> &[Cause] {
        &self.causes
    }

    /// Whether further errors are dropped. A message that shows a whole list is not worth making then.
    pub(crate) fn is_full(&self) -> bool {
        self.causes.len() >= CAUSES_MAX
    }

    pub(crate) fn push(&mut self, cause: Cause) {
        if !self.is_full() {
            self.causes.push(cause);
        }
    }

    /// Adds the errors that `new` has and `old` does not have. An object that an earlier release accepted can then
    /// still be updated and deleted.
    pub(crate) fn brought_in(&mut self, old: &Value, new: &Value, judge: impl Fn(&mut Self, &Value)) {
        let found = |value: &Value| {
            let mut faults = Self::default();
            judge(&mut faults, value);
            faults
        };
        let mut added = found(new);
        if added.causes.is_empty() && added.tolerated.is_empty() {
            return;
        }
        let known = found(old);
        // Once the list is cut short, new errors cannot be told from old ones.
        if !known.is_full() {
            added.causes.retain(|cause| !known.causes.contains(cause));
        }
        for cause in added.causes {
            self.push(cause);
        }
        self.tolerated.extend(added.tolerated.into_iter().filter(|cause| !known.tolerated.contains(cause)));
    }

    /// Checks rules that only upstream enforces: the errors that `check` adds become warnings.
    pub(crate) fn tolerate(&mut self, check: impl FnOnce(&mut Self)) {
        if self.tolerated.len() >= TOLERATED_MAX {
            return;
        }
        let mut found = Self::default();
        check(&mut found);
        self.tolerated.append(&mut found.causes);
        self.tolerated.append(&mut found.tolerated);
        self.tolerated.truncate(TOLERATED_MAX);
    }

    pub(crate) fn required(&mut self, field: &(impl Display + ?Sized), detail: &str) {
        self.push(required(&field.to_string(), detail));
    }

    pub(crate) fn forbidden(&mut self, field: &(impl Display + ?Sized), detail: impl Display) {
        self.push(forbidden(&field.to_string(), detail));
    }

    pub(crate) fn invalid(&mut self, field: &(impl Display + ?Sized), value: &Value, detail: impl Display) {
        if !self.is_full() {
            self.push(invalid(&field.to_string(), value, detail));
        }
    }

    pub(crate) fn duplicate(&mut self, field: &(impl Display + ?Sized), value: &Value) {
        self.push(cause("FieldValueDuplicate", &field.to_string(), &format!("Duplicate value: {}", shown(value)), ""));
    }

    /// No two elements of a list may have the same key.
    pub(crate) fn unique(&mut self, field: &(impl Display + ?Sized), elements: &Value, key: fn(&Value) -> &Value) {
        let mut seen = HashSet::new();
        for (path, element) in list(field, elements) {
            if !seen.insert(key(element)) {
                self.duplicate(&path, key(element));
            }
        }
    }

    pub(crate) fn not_found(&mut self, field: &(impl Display + ?Sized), value: &Value) {
        self.push(cause("FieldValueNotFound", &field.to_string(), &format!("Not found: {}", shown(value)), ""));
    }

    pub(crate) fn too_long(&mut self, field: &str, most: usize) {
        self.push(cause("FieldValueTooLong", field, "Too long", format!("may not be more than {most} bytes")));
    }

    pub(crate) fn too_many(&mut self, field: &str, number: usize, most: usize) {
        let detail = format!("must have at most {most} items");
        self.push(cause("FieldValueTooMany", field, &format!("Too many: {number}"), detail));
    }

    /// Adds one error for each message of a check of names.
    pub(crate) fn named(&mut self, field: &(impl Display + ?Sized), name: &str, faults: Vec<String>) {
        for fault in faults {
            self.invalid(field, &Value::String(name.to_owned()), fault);
        }
    }

    /// The value must be one of a few; an absent one passes.
    pub(crate) fn one_of(&mut self, field: &(impl Display + ?Sized), value: &Value, supported: &[&str]) {
        let Some(text) = value.as_str() else { return };
        if !supported.contains(&text) {
            let list: Vec<String> = supported.iter().map(|name| format!("{name:?}")).collect();
            self.push(cause(
                "FieldValueNotSupported",
                &field.to_string(),
                &format!("Unsupported value: {text:?}"),
                format!("supported values: {}", list.join(", ")),
            ));
        }
    }

    /// The value must be there, and be one of a few.
    pub(crate) fn supported(&mut self, field: &(impl Display + ?Sized), value: &Value, supported: &[&str]) {
        if value.as_str().is_none_or(str::is_empty) {
            self.required(field, "");
        } else {
            self.one_of(field, value, supported);
        }
    }

    /// A text that must not be empty; returns whether it is set.
    pub(crate) fn needs(&mut self, field: &(impl Display + ?Sized), value: &Value) -> bool {
        let there = value.as_str().is_some_and(|text| !text.is_empty());
        if !there {
            self.required(field, "");
        }
        there
    }

    /// A name that must be there and follow a grammar.
    pub(crate) fn needs_name(
        &mut self,
        field: &(impl Display + ?Sized),
        value: &Value,
        grammar: fn(&str) -> Vec<String>,
    ) {
        if self.needs(field, value) {
            self.may_be_named(field, value, grammar);
        }
    }

    /// A name that follows a grammar where it is there.
    pub(crate) fn may_be_named(
        &mut self,
        field: &(impl Display + ?Sized),
        value: &Value,
        grammar: fn(&str) -> Vec<String>,
    ) {
        if let Some(name) = value.as_str().filter(|name| !name.is_empty()) {
            self.named(field, name, grammar(name));
        }
    }

    /// Quantities of a list of resources, none of which is negative.
    pub(crate) fn amounts(&mut self, field: &str, amounts: &Value) {
        for (name, amount) in amounts.as_object().into_iter().flatten() {
            let path = format!("{field}[{name}]");
            self.named(&path, name, names::label_key(name));
            if Quantity::from_value(amount).is_ok_and(|quantity| quantity.sign() < 0) {
                self.invalid(&path, amount, "must be greater than or equal to 0");
            }
        }
    }

    pub(crate) fn port(&mut self, field: &str, value: &Value) {
        if !(1..=65535).contains(&value.as_i64().unwrap_or(0)) {
            self.invalid(field, value, "must be between 1 and 65535, inclusive");
        }
    }

    /// A number of a port, or its name.
    pub(crate) fn port_or_name(&mut self, field: &str, value: &Value) {
        match value.as_str() {
            Some(name) => self.named(field, name, names::port_name(name)),
            None => self.port(field, value),
        }
    }

    pub(crate) fn address(&mut self, field: &str, value: &Value) {
        if value.as_str().is_none_or(|text| text.parse::<IpAddr>().is_err()) {
            self.invalid(field, value, "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)");
        }
    }

    /// An address that means the same on every machine: no loopback address, and none of the link, which clouds use for
    /// credentials of machines (upstream's `ValidateNonSpecialIP`; CVE-2021-25737).
    pub(crate) fn common_address(&mut self, field: &str, value: &Value) {
        self.address(field, value);
        let Some(address) = value.as_str().and_then(|text| text.parse::<IpAddr>().ok()) else { return };
        let (near, group) = match address.to_canonical() {
            IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
            IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.segments()[0] & 0xff0f == 0xff02),
        };
        for (is_so, why) in [
            (address.is_unspecified(), format!("unspecified ({address})")),
            (address.to_canonical().is_loopback(), "in the loopback range (127.0.0.0/8, ::1/128)".to_owned()),
            (near, "in the link-local range (169.254.0.0/16, fe80::/10)".to_owned()),
            (group, "in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned()),
        ] {
            if is_so {
                self.invalid(field, value, format!("may not be {why}"));
            }
        }
    }

    pub(crate) fn cidr(&mut self, field: &str, value: &Value) {
        if value.as_str().is_none_or(|text| cidr(text).is_none()) {
            self.invalid(field, value, "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)");
        }
    }

    /// The rules that upstream's `StrictIPCIDRValidation` adds to [`Self::cidr`].
    pub(crate) fn unambiguous_cidr(&mut self, field: &str, value: &Value) {
        let Some((address, bits)) = value.as_str().and_then(cidr) else { return };
        if address.to_canonical() != address {
            self.invalid(field, value, "must not have an IPv4-mapped IPv6 address");
        } else if masked(address, bits) != address {
            self.invalid(field, value, "must not have bits set beyond the prefix length");
        }
    }

    pub(crate) fn not_negative(&mut self, field: &(impl Display + ?Sized), value: &Value) {
        if value.as_i64().is_some_and(|number| number < 0) {
            self.invalid(field, value, "must be greater than or equal to 0");
        }
    }

    pub(crate) fn positive(&mut self, field: &(impl Display + ?Sized), value: &Value) {
        if value.as_i64().is_some_and(|number| number <= 0) {
            self.invalid(field, value, "must be greater than 0");
        }
    }

    pub(crate) fn between(&mut self, field: &(impl Display + ?Sized), value: &Value, least: i64, most: i64) {
        if value.as_i64().is_some_and(|number| number < least || number > most) {
            self.invalid(field, value, format!("must be between {least} and {most}, inclusive"));
        }
    }

    pub(crate) fn immutable(&mut self, field: &str, old: &Value, new: &Value) {
        if old != new {
            self.invalid(field, new, "field is immutable");
        }
    }

    /// Keys of annotations, and the size of all of them.
    pub(crate) fn annotations(&mut self, field: &str, annotations: &Value) {
        let mut size = 0;
        for (key, value) in annotations.as_object().into_iter().flatten() {
            self.named(field, key, names::label_key(&key.to_lowercase()));
            size += key.len() + value.as_str().map_or(0, str::len);
        }
        if size > ANNOTATIONS_MAX {
            self.too_long(field, ANNOTATIONS_MAX);
        }
    }

    pub(crate) fn labels(&mut self, field: &str, labels: &Value) {
        for (key, value) in labels.as_object().into_iter().flatten() {
            self.named(field, key, names::label_key(key));
            let value = value.as_str().unwrap_or("");
            self.named(field, value, names::label_value(value));
        }
    }
}

/// A range of addresses: its first address and how many bits of it count.
pub(crate) fn cidr(text: &str) -> Option<(IpAddr, u8)> {
    let (address, bits) = text.split_once('/')?;
    let address: IpAddr = address.parse().ok()?;
    let most = if address.is_ipv4() { 32 } else { 128 };
    let plain = bits.bytes().all(|byte| byte.is_ascii_digit()) && (bits == "0" || !bits.starts_with('0'));
    bits.parse().ok().filter(|bits| plain && *bits <= most).map(|bits| (address, bits))
}

/// The address with only its first `bits`.
pub(crate) fn masked(address: IpAddr, bits: u8) -> IpAddr {
    let bits = u32::from(bits);
    match address {
        IpAddr::V4(v4) => IpAddr::V4((v4.to_bits() & !u32::MAX.checked_shr(bits).unwrap_or(0)).into()),
        IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() & !u128::MAX.checked_shr(bits).unwrap_or(0)).into()),
    }
}

/// The names of the fields of an object that are there.
pub(crate) fn present<'a>(value: &'a Value, but: &[&str]) -> Vec<&'a str> {
    let fields = value.as_object().into_iter().flatten();
    fields
        .filter(|(key, value)| !value.is_null() && !but.contains(&key.as_str()))
        .map(|(key, _)| key.as_str())
        .collect()
}

pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

pub(crate) fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or("")
}

/// The elements of a list with their paths.
pub(crate) fn list<'a, P: Display + ?Sized>(
    path: &P,
    value: &'a Value,
) -> impl Iterator<Item = (String, &'a Value)> + use<'a, P> {
    let path = if value.is_array() { path.to_string() } else { String::new() };
    value
        .as_array()
        .into_iter()
        .flatten()
        .enumerate()
        .map(move |(index, element)| (format!("{path}[{index}]"), element))
}

#[cfg(test)]
mod tests;
