//! The position of a value in a body, kept on the stack and formatted only for errors and warnings.

use std::fmt::Write as _;

/// A path from the root of a body.
#[derive(Clone, Copy)]
pub(super) enum Path<'a> {
    /// The body itself.
    Root,
    /// A field of a struct.
    Field(&'a Path<'a>, &'a str),
    /// An entry of a map.
    Entry(&'a Path<'a>, &'a str),
    /// An element of a list.
    Index(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// The full path, as `spec.containers[0].name`.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, true);
        text
    }

    /// The path in Go's decoding errors, which name struct fields only, as `spec.containers.name`.
    pub(super) fn go_text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, false);
        text
    }

    fn write(&self, text: &mut String, elements: bool) {
        match *self {
            Self::Root => {}
            Self::Entry(parent, _) | Self::Index(parent, _) if !elements => parent.write(text, elements),
            Self::Field(parent, key) | Self::Entry(parent, key) => {
                parent.write(text, elements);
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(key);
            }
            Self::Index(parent, index) => {
                parent.write(text, elements);
                // Writing to a String cannot fail.
                let _ = write!(text, "[{index}]");
            }
        }
    }
}
