//! Asks masters and agents for their reports, within limits: a node is not trusted to answer soon.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use maintenance_model::observation::Answer;
use maintenance_model::orders::Ask;
use maintenance_model::record::MachineId;
use objects::Status;
use serde_json::Value;
use state::State;
use tracing::debug;

use crate::{Environment, nodes};

/// The deadline of an ask during an operation. The next pass asks again.
pub const PASS_DEADLINE: Duration = Duration::from_secs(4);
/// The deadline of an ask before an operation, when a machine may have to query its package manager first.
pub const SURVEY_DEADLINE: Duration = Duration::from_secs(10);
/// How many machines are asked at once.
const CONCURRENCY: usize = 128;

/// Asks one master, or the agent of one node.
async fn ask(
    environment: &dyn Environment,
    state: &State,
    machine: &MachineId,
    ask: &Ask,
    deadline: Duration,
) -> Answer {
    let request = match machine {
        MachineId::Master(name) => environment.ask_master(name, ask),
        MachineId::Node(name) => match state.get(&nodes::key(name)) {
            Some(node) => environment.ask_agent(node, ask),
            None => return Answer::Silent,
        },
    };
    let response = match tokio::time::timeout(deadline, request).await {
        Ok(response) => response,
        Err(_) => Err(Status::timeout("the report did not arrive in time")),
    };
    decode(response).unwrap_or_else(|error| {
        debug!(?machine, error, "failed to get a machine's report");
        Answer::Silent
    })
}

/// Sends several asks concurrently, and returns each machine's answer.
pub fn ask_all<'a>(
    environment: &'a dyn Environment,
    state: &'a State,
    asks: Vec<(MachineId, Ask)>,
    deadline: Duration,
) -> BoxFuture<'a, Vec<(MachineId, Answer)>> {
    let requests = stream::iter(asks).map(move |(machine, request)| async move {
        let answer = ask(environment, state, &machine, &request, deadline).await;
        (machine, answer)
    });
    Box::pin(requests.buffer_unordered(CONCURRENCY).collect())
}

fn decode(response: Result<Value, Status>) -> Result<Answer, String> {
    let value = match response {
        Ok(value) => value,
        Err(status) if status.code == 404 => return Ok(Answer::TooOld),
        Err(status) => return Err(status.message),
    };
    match serde_json::from_value(value) {
        Ok(report) => Ok(Answer::Report(Box::new(report))),
        Err(_) => Err("the report is malformed".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_well_formed_report_is_accepted() {
        let answer = decode(Ok(json!({"bootId": "b1", "fieldOfALaterRelease": 1}))).unwrap();
        assert_eq!(answer.report().unwrap().boot_id, "b1");
        assert_eq!(decode(Err(Status::no_such_path())), Ok(Answer::TooOld));
        assert!(decode(Err(Status::unavailable("stopping"))).is_err());
        assert!(decode(Ok(json!({"bootId": 1}))).is_err());
    }
}
