//! First start of a master: it founds a cluster, or joins one.

use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use identity::{Authority, AuthorityBundle, files};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tracing::info;

use crate::{Error, Options, Record, folder, record};

/// Raft ids are drawn at random so that none is ever used twice; 53 bits survive JSON.
const ID_BITS: u32 = 53;
/// Characters of the secret in a request to join: 152 bits.
const SECRET_LENGTH: usize = 32;

/// Founds or joins a cluster without starting the master. `secret` identifies a machine that has used the token already.
///
/// # Errors
/// When the directory is in use or cannot be written, or the cluster refuses the request.
pub fn enroll<'a>(options: &'a Options, secret: Option<&'a str>) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move { found_or_join(options, secret).await.map(drop) })
}

/// Whether a join request from this directory may have been counted without its answer being saved.
pub fn is_joining(dir: &Path) -> bool {
    JoinAttempt::path(dir).exists()
}

/// Founds or joins a cluster and writes the record of this master into its folder.
pub async fn found_or_join(options: &Options, secret: Option<&str>) -> Result<(Record, Authority), Error> {
    let _lock = folder::lock(&options.dir)?;
    // Again under the lock: another command may have been quicker.
    if !options.dir.join(record::FILE).exists() {
        folder::check_unused(&options.dir)?;
        record::complete_save(&options.dir)?;
    }
    if let Some(known) = record::load(&options.dir)? {
        return Ok(known);
    }
    let (record, authority) = match &options.join {
        None => {
            let cluster = base::random::uid();
            info!(%cluster, "creating a new cluster");
            let authority = Authority::generate(cluster.clone())?;
            (
                Record {
                    version: 1,
                    cluster,
                    id: draw_id(),
                    founder: true,
                    begun: false,
                    replaced: false,
                    removed: false,
                },
                authority,
            )
        }
        Some(join) => {
            let attempt = JoinAttempt::kept(&options.dir, secret)?;
            let request = json!({
                "role": "master", "name": options.name, "id": attempt.id, "secret": attempt.secret,
                "peer": options.peers.advertise, "api": format!("https://{}", options.api.advertise),
                "level": state::level::known(), "stateBytesMax": options.budget.state_limit(options.state_bytes_max),
            });
            let endpoints = client::Endpoints::parse(&join.masters.join(","))?;
            let answer = client::join(&endpoints, &join.token, &request, join.deadline).await;
            if let Err(error) = &answer
                && error.is_conflict()
            {
                // This id was added before with another address; the next start draws a new one.
                attempt.renew(&options.dir)?;
            }
            let answer = answer?;
            let bundle: AuthorityBundle =
                serde_json::from_value(answer["authority"].clone()).map_err(|_| Error::JoinAnswer("the CA bundle"))?;
            let cluster = answer["cluster"].as_str().ok_or(Error::JoinAnswer("the cluster ID"))?.to_owned();
            let id = answer["id"].as_u64().ok_or(Error::JoinAnswer("this master's ID"))?;
            info!(%cluster, id, "joined the cluster");
            (
                Record { version: 1, cluster, id, founder: false, begun: false, replaced: false, removed: false },
                Authority::import(bundle),
            )
        }
    };
    record::save(&options.dir, &record, &authority)?;
    // The request is answered; a leftover would do no harm.
    let _ = std::fs::remove_file(JoinAttempt::path(&options.dir));
    Ok((record, authority))
}

/// A new Raft id.
pub fn draw_id() -> u64 {
    let drawn = u64::from_be_bytes(base::random::bytes::<8>()) >> (u64::BITS - ID_BITS);
    drawn.max(1)
}

/// A join request that may have to be repeated, kept in the folder until it is answered: a lost answer must not add a
/// second master, nor exclude this one because its token is used up.
#[derive(Debug, Serialize, Deserialize)]
struct JoinAttempt {
    id: u64,
    /// Proves that a repeated request comes from the same machine.
    secret: String,
}

impl JoinAttempt {
    fn path(dir: &Path) -> PathBuf {
        dir.join("joining.json")
    }

    /// The request kept in the folder, or a new one.
    fn kept(dir: &Path, secret: Option<&str>) -> Result<Self, Error> {
        let known = files::read_private(&Self::path(dir))?;
        // It is written atomically; one that does not parse is replaced.
        match known.and_then(|text| serde_json::from_str(&text).ok()) {
            Some(known) => Ok(known),
            None => {
                let secret = secret.map_or_else(|| base::random::suffix(SECRET_LENGTH), str::to_owned);
                Self { id: draw_id(), secret }.keep(dir)
            }
        }
    }

    /// The same machine with a new id.
    fn renew(self, dir: &Path) -> Result<Self, Error> {
        Self { id: draw_id(), ..self }.keep(dir)
    }

    fn keep(self, dir: &Path) -> Result<Self, Error> {
        let path = Self::path(dir);
        let text = serde_json::to_vec(&self)
            .map_err(|error| Error::Record { path: path.clone(), reason: error.to_string() })?;
        files::write_private(&path, &text)?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_retry_reuses_the_same_id() {
        let folder = tempfile::tempdir().unwrap();
        let first = JoinAttempt::kept(folder.path(), None).unwrap();
        let again = JoinAttempt::kept(folder.path(), None).unwrap();
        assert_eq!((first.id, &first.secret), (again.id, &again.secret));
        let renewed = again.renew(folder.path()).unwrap();
        assert!(renewed.id != first.id && renewed.secret == first.secret);
        assert_eq!(JoinAttempt::kept(folder.path(), None).unwrap().id, renewed.id);
        std::fs::write(JoinAttempt::path(folder.path()), "{").unwrap();
        assert_ne!(JoinAttempt::kept(folder.path(), None).unwrap().secret, first.secret);
    }
}
