//! The objects of a namespace in the newest backup of the state that has it. A master reads them, so that the cluster's
//! keys do not reach the administrator's computer.

use std::sync::Arc;
use std::time::Duration;

use backup_model::Subject;
use backup_model::api::NamespaceBackup;
use jiff::Timestamp;
use objects::{Key, Status};
use serde_json::Value;
use state::State;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::service::{Service, refused};
use super::state_files::StateFiles;

/// How long one request waits. A download outlasts it.
const WAIT: Duration = Duration::from_secs(10);
/// A download for which nobody has asked for this long is given up.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// At most one download, because it loads a whole state.
#[derive(Default)]
pub(super) struct Downloads(Mutex<Option<Download>>);

struct Download {
    wanted: (String, Option<Timestamp>),
    asked: Instant,
    task: JoinHandle<Result<NamespaceBackup, Status>>,
}

impl Downloads {
    /// `None` if the caller has to ask again.
    pub async fn get(
        &self,
        service: &Arc<Service>,
        name: String,
        at: Option<Timestamp>,
    ) -> Result<Option<NamespaceBackup>, Status> {
        let (mut slot, wanted) = (self.0.lock().await, (name.clone(), at));
        if let Some(abandoned) = slot.take_if(|download| download.asked.elapsed() > ABANDONED_AFTER) {
            abandoned.task.abort();
        }
        let download = slot.get_or_insert_with(|| {
            let task = tokio::spawn(find(Arc::clone(service), name, at));
            Download { wanted: wanted.clone(), asked: Instant::now(), task }
        });
        if download.wanted != wanted {
            return Ok(None);
        }
        let finished = tokio::time::timeout(WAIT, &mut download.task).await;
        download.asked = Instant::now();
        let Ok(result) = finished else { return Ok(None) };
        *slot = None;
        result.map_err(Status::internal)?.map(Some)
    }
}

async fn find(service: Arc<Service>, name: String, at: Option<Timestamp>) -> Result<NamespaceBackup, Status> {
    let opened = service.open().await?;
    for backup in opened.record(&Subject::STATE)?.backups.iter().rev().filter(|backup| backup.is_as_of(at)) {
        let failed = |reason: String| {
            refused(format!("failed to read the backup of {:.0}: {reason}. --at selects an earlier one", backup.time))
        };
        let files = StateFiles::download(&service.scratch, &opened.recovery, backup).await;
        let (files, name) = (files.map_err(|error| failed(error.message))?, name.clone());
        let read = move || objects_of(&files.read().map_err(|error| error.to_string())?.2.state, &name);
        let objects = base::blocking(read).await.map_err(failed)?;
        if !objects.is_empty() {
            return Ok(NamespaceBackup { time: backup.time, objects });
        }
    }
    Err(refused(format!("no backup has the namespace {name}: check its name and --at")))
}

fn objects_of(state: &State, name: &str) -> Result<Vec<(String, Value)>, String> {
    let Some(namespace) = state.get(&Key::new("namespaces", "", name)).filter(|it| !it.meta().deleting) else {
        return Ok(Vec::new());
    };
    let resources = state.bytes_by_resource().map(|(resource, _)| resource).filter(|it| it.as_str() != "events");
    let all = [namespace].into_iter().chain(resources.flat_map(|resource| state.list_in(resource, name)));
    all.map(|stored| Ok((stored.key.resource.to_string(), stored.to_value().map_err(|error| error.to_string())?)))
        .collect()
}
