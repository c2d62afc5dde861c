//! Reading and writing of configuration files and token files.

use std::path::Path;

use base::files::DiskError;
use client::Invitation;
use serde::Serialize;

use crate::Error;

/// The data directory of a node whose file names none.
pub const NODE_DIR: &str = "/var/lib/barque/node";

/// Parses YAML. Numbers and booleans may be quoted, as templates often write them.
pub fn parse<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
    serde_saphyr::from_str_with_options(text, serde_saphyr::options! { coerce_quoted_scalars: true })
}

/// Reads a YAML file.
pub fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, Error> {
    let text = std::fs::read_to_string(path).map_err(DiskError::of("read", path))?;
    parse(&text).map_err(|error| {
        // Without the quoted lines around the mistake: an error is one line, and it names the place.
        let reason = error.without_snippet().to_string().lines().map(str::trim).collect::<Vec<_>>().join(" ");
        Error::Parse { path: path.to_owned(), reason }
    })
}

/// Writes a configuration file as JSON, which the YAML reader accepts.
pub fn write<T: Serialize>(path: &Path, value: &T) -> Result<(), Error> {
    let text = serde_json::to_vec_pretty(value)
        .map_err(|error| Error::Parse { path: path.to_owned(), reason: error.to_string() })?;
    identity::files::write_private(path, &text)?;
    Ok(())
}

/// Reads a join token from its file.
pub fn read_token(path: &Path) -> Result<identity::JoinToken, Error> {
    let text = std::fs::read_to_string(path).map_err(DiskError::of("read the join token from", path))?;
    Ok(text.parse::<Invitation>()?.token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_numbers_and_booleans_are_read_like_plain_ones() {
        let parsed: (u16, bool, f64, String) = parse(r#"["7443", 'true', "0.5", "7"]"#).unwrap();
        assert_eq!(parsed, (7443, true, 0.5, "7".to_owned()));
    }
}
