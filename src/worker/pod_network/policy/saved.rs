//! The model on disk, for an agent that starts without masters.
//!
//! Isolated pods are saved before they start, so a sandbox can be recreated without masters. A pod that the masters
//! have lost keeps its rules as long as it has a sandbox.

use super::model::Model;
use base::blocking;
use std::io::ErrorKind;
use std::path::PathBuf;

/// What the last agent has left.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Saved {
    /// No file: no pod of this node was isolated.
    Nothing,
    /// A file that cannot be read: any pod may have been isolated.
    Lost,
    Model(Box<Model>),
}

impl Saved {
    /// Whether the last agent may have enforced policies.
    pub fn had_policies(&self) -> bool {
        match self {
            Self::Nothing => false,
            Self::Lost => true,
            Self::Model(model) => !model.policies.is_empty(),
        }
    }
}

pub(super) async fn load(path: PathBuf) -> Saved {
    let read = blocking(move || match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Saved::Model).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Saved::Nothing),
        Err(error) => Err(error.to_string()),
    });
    read.await.unwrap_or_else(|error| {
        tracing::warn!(error, "failed to read saved NetworkPolicies, pods start once a master has sent them");
        Saved::Lost
    })
}

/// Replaces the file. If that fails, the outdated one is emptied, which works on a full disk, or removed if the model
/// has no policies.
pub(super) async fn save(path: PathBuf, model: &Model) -> Result<(), String> {
    let (encoded, has_policies) = (serde_json::to_vec(model), !model.policies.is_empty());
    blocking(move || {
        let bytes = encoded.map_err(|error| error.to_string())?;
        base::files::replace_file(&path, &bytes).map_err(|error| {
            let _ = match has_policies {
                true => std::fs::File::create(&path).and_then(|file| file.sync_all()),
                false => std::fs::remove_file(&path),
            };
            error.to_string()
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn policies_that_could_not_be_saved_count_as_lost() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("policies.json");
        let model = || Model { policies: [("shop/db".to_owned(), Default::default())].into(), ..Model::default() };
        assert_eq!(load(path.clone()).await, Saved::Nothing);
        save(path.clone(), &model()).await.unwrap();
        assert_eq!(load(path.clone()).await, Saved::Model(Box::new(model())));

        // The temporary file cannot be written.
        std::fs::create_dir(path.with_extension("new")).unwrap();
        save(path.clone(), &model()).await.unwrap_err();
        assert_eq!(load(path.clone()).await, Saved::Lost);
        save(path.clone(), &Model::default()).await.unwrap_err();
        assert_eq!(load(path).await, Saved::Nothing);
    }
}
