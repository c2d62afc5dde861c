//! A node's WireGuard key. The private part goes to `wg` through a pipe, never as an argument.

use super::Error;
use super::programs::order;
use crate::encryption::{PublicKey, decode_key, encode_key};
use base::files::{DiskError, replace_file};
use std::path::Path;
use std::{fmt, fs, io};

/// A private key with its public key.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPair {
    private: [u8; 32],
    public: PublicKey,
}

impl KeyPair {
    /// Reads the private key from a file, which is created with mode 0600 if there is none.
    ///
    /// # Errors
    /// When the file cannot be read or written or holds no key, or `wg` is missing.
    pub async fn load_or_create(path: &Path) -> Result<Self, Error> {
        let file = path.to_owned();
        let private = base::blocking(move || read_or_create(&file)).await.map_err(Error::Key)?;
        let output = order("wg", &["pubkey"], None, &encode_key(&private)).await?;
        let public = String::from_utf8_lossy(&output).trim().parse();
        Ok(Self { private, public: public.map_err(|error| Error::Key(format!("`wg pubkey` printed an {error}")))? })
    }

    /// The public key.
    pub fn public(&self) -> PublicKey {
        self.public
    }

    /// The private key as `wg` reads it.
    pub(super) fn secret(&self) -> String {
        encode_key(&self.private)
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("KeyPair").field("public", &self.public).finish_non_exhaustive()
    }
}

fn read_or_create(path: &Path) -> Result<[u8; 32], String> {
    match fs::read(path) {
        Ok(bytes) => decode_key(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').trim())
            .map_err(|error| format!("{}: {error}; delete the file to get a new key", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // WireGuard clamps the bytes itself.
            let key = base::random::bytes();
            replace_file(path, format!("{}\n", encode_key(&key)).as_bytes()).map_err(|error| error.to_string())?;
            Ok(key)
        }
        Err(error) => Err(DiskError::of("read", path)(error).to_string()),
    }
}
