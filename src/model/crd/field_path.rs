//! The path of a field, as validation errors show it: `spec.versions[0].schema`, `properties[spec].type`.
//!
//! Each level of a recursion adds one step on the stack. The path becomes text only when there is an error to report.

use std::fmt;

/// A path of fields, keys and indices; upstream's `field.Path`.
#[derive(Clone, Copy)]
pub(crate) struct FieldPath<'a> {
    above: Option<&'a FieldPath<'a>>,
    step: Step<'a>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Root,
    Field(&'a str),
    Key(&'a str),
    Index(usize),
}

impl<'a> FieldPath<'a> {
    /// The object itself.
    pub(crate) const ROOT: FieldPath<'static> = FieldPath { above: None, step: Step::Root };

    /// A path of one field, or one that is given as text.
    pub(crate) fn at(text: &'a str) -> Self {
        Self { above: None, step: if text.is_empty() { Step::Root } else { Step::Field(text) } }
    }

    /// `.name`
    pub(crate) fn field(&'a self, name: &'a str) -> Self {
        Self { above: Some(self), step: Step::Field(name) }
    }

    /// `[name]`
    pub(crate) fn key(&'a self, name: &'a str) -> Self {
        Self { above: Some(self), step: Step::Key(name) }
    }

    /// `[index]`
    pub(crate) fn index(&'a self, index: usize) -> Self {
        Self { above: Some(self), step: Step::Index(index) }
    }

    fn write(&self, out: &mut String) {
        use fmt::Write as _;
        if let Some(above) = self.above {
            above.write(out);
        }
        match self.step {
            Step::Root => {}
            Step::Field(name) => {
                if !out.is_empty() {
                    out.push('.');
                }
                out.push_str(name);
            }
            Step::Key(name) => {
                out.push('[');
                out.push_str(name);
                out.push(']');
            }
            // Writing to a String does not fail.
            Step::Index(index) => drop(write!(out, "[{index}]")),
        }
    }
}

impl fmt::Display for FieldPath<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        out.write_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_paths_are_formatted_like_upstream() {
        let (root, spec) = (FieldPath::ROOT, FieldPath::at("spec"));
        let versions = spec.field("versions");
        let first = versions.index(0);
        let properties = first.field("properties");
        assert_eq!(root.to_string(), "");
        assert_eq!(root.field("spec").to_string(), "spec");
        assert_eq!(root.index(1).to_string(), "[1]");
        assert_eq!(properties.key("a.b").to_string(), "spec.versions[0].properties[a.b]");
    }
}
