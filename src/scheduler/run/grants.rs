//! Writing of what was granted without a pod.

use claims::{ROOM_GRANTED, SNAPSHOT_CONTENTS};
use objects::Key;
use registry::{Draft, Error};
use serde_json::Value;
use state::{Refusal, State};

use super::{Pass, Scheduler, VOLUMES, note};
use crate::grants::Grant;

/// A change of an object.
type Edit = Box<dyn FnOnce(&mut Value) + Send>;

impl Scheduler {
    /// Writes what was granted at the volumes and snapshots; their nodes do the rest.
    pub(super) async fn write_grants(&mut self, grants: Vec<Grant>, state: &State) -> Pass {
        let mut pass = Pass::Settled;
        for grant in grants {
            match self.write_grant(grant, state).await {
                Ok(()) => {}
                Err(Error::Store(store::Error::Refused(Refusal::Fenced(_)))) => return Pass::Over,
                Err(error) => {
                    tracing::debug!(%error, "failed to allocate volume capacity, planning again");
                    pass = Pass::Again;
                }
            }
        }
        pass
    }

    async fn write_grant(&mut self, grant: Grant, state: &State) -> Result<(), Error> {
        let (key, change): (Key, Edit) = match grant {
            Grant::Grow { volume, size } => {
                let change = move |value: &mut Value| value["spec"]["capacity"]["storage"] = size.into();
                (Key::new(VOLUMES, "", &volume), Box::new(change))
            }
            Grant::Snapshot { content } => {
                let change = |value: &mut Value| value["metadata"]["annotations"][ROOM_GRANTED] = "true".into();
                (Key::new(SNAPSHOT_CONTENTS, "", &content), Box::new(change))
            }
            Grant::Move { volume, node } => {
                let change = move |value: &mut Value| claims::begin_move(value, &node);
                (Key::new(VOLUMES, "", &volume), Box::new(change))
            }
            Grant::Refuse { about, reason, message } => {
                self.wishes_wait = true;
                if let Some(stored) = state.get(&about) {
                    self.recorder.record(note(stored, true, reason, message));
                }
                return Ok(());
            }
        };
        let Some(stored) = state.get(&key) else { return Ok(()) };
        let mut draft = Draft::new();
        draft.edit(stored, change)?;
        draft.commit(&self.store).await.map(drop)
    }
}
