//! Strict reading of a configuration document, with field paths for errors.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::refusal::quoted;

/// The first error in an AuthenticationConfiguration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct InvalidConfiguration {
    /// The field, as `jwt[0].issuer.url`.
    pub path: String,
    /// What is wrong, and the remedy.
    pub message: String,
}

pub(crate) type Parsed<T> = Result<T, InvalidConfiguration>;

/// A value and its path. An absent field is null.
pub(crate) struct Field<'a> {
    pub path: String,
    value: &'a Value,
}

impl<'a> Field<'a> {
    pub fn root(value: &'a Value) -> Self {
        Self { path: String::new(), value }
    }

    pub fn child(&self, name: &str) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self { path: format!("{}{dot}{}", self.path, name.escape_debug()), value: &self.value[name] }
    }

    pub fn invalid(&self, message: impl Into<String>) -> InvalidConfiguration {
        let path = if self.path.is_empty() { "the configuration" } else { &self.path };
        InvalidConfiguration { path: path.to_owned(), message: message.into() }
    }

    /// Fails with `message` unless `condition` holds.
    pub fn ensure(&self, condition: bool, message: &str) -> Parsed<()> {
        if condition { Ok(()) } else { Err(self.invalid(message)) }
    }

    pub fn is_absent(&self) -> bool {
        self.value.is_null()
    }

    /// Refuses a field that only Kubernetes has.
    pub fn unsupported(&self, name: &str) -> Parsed<()> {
        self.child(name).ensure(self.value.get(name).is_none(), "is not supported: remove it")
    }

    /// The fields `names` of an object that has no others.
    pub fn fields<const N: usize>(&self, names: [&str; N]) -> Parsed<[Self; N]> {
        self.ensure(self.is_absent() || self.value.is_object(), "must be an object")?;
        match self.value.as_object().and_then(|object| object.keys().find(|key| !names.contains(&key.as_str()))) {
            Some(key) => Err(self.child(key).invalid(format!("unknown field: expected one of {}", names.join(", ")))),
            None => Ok(names.map(|name| self.child(name))),
        }
    }

    pub fn items(&self) -> Parsed<Vec<Self>> {
        self.ensure(self.is_absent() || self.value.is_array(), "must be a list")?;
        let items = self.value.as_array().into_iter().flatten().enumerate();
        Ok(items.map(|(index, value)| Self { path: format!("{}[{index}]", self.path), value }).collect())
    }

    /// The string, unless it is absent or empty.
    pub fn text(&self) -> Parsed<Option<&'a str>> {
        self.ensure(self.is_absent() || self.value.is_string(), "must be a string: put it in quotes")?;
        Ok(self.value.as_str().filter(|text| !text.is_empty()))
    }

    pub fn required_text(&self) -> Parsed<&'a str> {
        self.text()?.ok_or_else(|| self.invalid("is required and must not be empty"))
    }

    /// Adds the string, if there is one, to `seen`, and fails if it was there.
    pub fn ensure_unique(&self, seen: &mut BTreeSet<&'a str>) -> Parsed<()> {
        match self.text()? {
            Some(text) if !seen.insert(text) => {
                Err(self.invalid(format!("duplicate value {}: remove one", quoted(text))))
            }
            _ => Ok(()),
        }
    }
}
