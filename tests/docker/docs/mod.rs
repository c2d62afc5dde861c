//! Tests of the documentation: the tutorial, and the lists of metrics and alerts. The generated reference pages are
//! tested in `src/cli/machine/reference/`.

mod metrics;
mod tutorial;

use std::path::Path;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// A file of the checkout.
fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("failed to read {}: {error}", path.display()))
}
