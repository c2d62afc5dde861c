//! Follows an operation until it ends or halts.
//!
//! The operation restarts the masters that this command asks, perhaps the only one. So no outage ends the command.

use std::time::Duration;

use client::{Call, Client};
use explain::text::printable;
use maintenance_model::api::{OperationStatus, STATUS, State, Status};
use maintenance_model::table::noun;
use tokio::time::Instant;

use super::requests;
use super::screen::Screen;
use crate::Error;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_DEADLINE: Duration = Duration::from_secs(5);
/// How long masters may refuse the request or name another operation. One that has just started may do so briefly.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(15);

/// Shows the progress on stderr. Returns the last answer, and the operation in it.
pub async fn until_settled(client: &Client, id: &str) -> Result<(Status, OperationStatus), Error> {
    let mut screen = Screen::new();
    let read = || client.json(Call::get(STATUS).deadline(POLL_DEADLINE));
    let outcome = tokio::select! {
        outcome = poll(read, id, &mut screen) => outcome,
        Ok(()) = tokio::signal::ctrl_c() => Err(Error::Failed(
            "interrupted; the operation goes on. See `barque maintenance status`, or end it with `barque maintenance \
             cancel`"
                .to_owned(),
        )),
    };
    screen.erase();
    outcome
}

async fn poll<F>(read: impl Fn() -> F, id: &str, screen: &mut Screen) -> Result<(Status, OperationStatus), Error>
where
    F: Future<Output = Result<serde_json::Value, client::Error>>,
{
    let mut refused_since = None;
    loop {
        match read().await {
            Err(error) if is_outage(&error) => {
                refused_since = None;
                screen.show_outage();
            }
            answer => match find(answer, id) {
                Ok((status, operation)) => {
                    refused_since = None;
                    screen.show(&operation);
                    if operation.state.has_ended() || operation.state == State::Halted {
                        return Ok((status, operation));
                    }
                }
                Err(error) => {
                    if refused_since.get_or_insert_with(Instant::now).elapsed() >= REFUSAL_PATIENCE {
                        return Err(Error::Failed(format!(
                            "failed to follow the operation, which does not stop it: {error}"
                        )));
                    }
                }
            },
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_outage(error: &client::Error) -> bool {
    error.is_transient() || error.is_unknown() || matches!(error.code(), Some(500..))
}

/// Finds the operation in an answer.
fn find(answer: Result<serde_json::Value, client::Error>, id: &str) -> Result<(Status, OperationStatus), Error> {
    let status: Status = requests::decode(answer.map_err(Error::from))?;
    match status.operation.clone() {
        Some(operation) if operation.id == id => Ok((status, operation)),
        _ => Err(Error::Failed(printable(&format!(
            "{id} is no longer the cluster's last operation: see `barque maintenance status`"
        )))),
    }
}

/// The result of a command that has followed an operation.
pub fn outcome(operation: &OperationStatus) -> Result<(), Error> {
    let noun = noun(operation.kind);
    match operation.state {
        State::Running | State::Returning | State::Succeeded => Ok(()),
        State::Halted => Err(Error::OperationHalted(format!("the {noun} has halted"))),
        State::Returned => Err(Error::OperationAbandoned(format!("the {noun} has failed, and was taken back"))),
        State::Cancelled => Err(Error::OperationAbandoned(format!("the {noun} was cancelled"))),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::{Value, json};

    use super::*;
    use crate::admin::maintenance::table::tests::operation;

    fn answer(id: &str, state: State) -> Result<Value, client::Error> {
        let operation = OperationStatus { id: id.into(), state, ..operation(1) };
        Ok(json!(Status { operation: Some(operation), ..Status::default() }))
    }

    fn refusal(code: u16) -> Result<Value, client::Error> {
        Err(client::Error::Api { code, reason: "Reason".into(), message: "refused".into(), retry_after: None })
    }

    /// Follows the operation `a`. `script` gives the answer to each request, by its number.
    async fn follow(script: impl Fn(u32) -> Result<Value, client::Error>) -> Result<State, Error> {
        let requests = Cell::new(0);
        let read = || std::future::ready(script(requests.replace(requests.get() + 1)));
        poll(read, "a", &mut Screen::new()).await.map(|(_, operation)| operation.state)
    }

    #[tokio::test(start_paused = true)]
    async fn following_outlasts_a_long_reboot_of_the_only_master() {
        let state = follow(|request| match request {
            0 => answer("a", State::Running),
            1..1_000 => Err(client::Error::Unreachable { after: POLL_DEADLINE, reasons: "refused".into() }),
            1_000..1_100 => refusal(503),
            1_100 => refusal(403),
            1_101 => answer("earlier", State::Succeeded),
            1_102 => answer("a", State::Returning),
            _ => answer("a", State::Halted),
        });
        assert_eq!(state.await.unwrap(), State::Halted);
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_refusal_or_another_operation_ends_the_command() {
        let error = follow(|_| refusal(401)).await.unwrap_err();
        assert!(error.to_string().contains("401"), "{error}");
        let error = follow(|_| answer("b", State::Succeeded)).await.unwrap_err();
        assert!(error.to_string().contains("a is no longer"), "{error}");
    }

    #[test]
    fn exit_code_tells_success_from_a_halt_and_from_a_return() {
        for (state, expected) in [
            (State::Succeeded, None),
            (State::Halted, Some(4)),
            (State::Returned, Some(5)),
            (State::Cancelled, Some(5)),
        ] {
            let code = outcome(&OperationStatus { state, ..operation(1) }).err().map(|error| error.exit_code());
            assert_eq!(code, expected, "{state:?}");
        }
    }
}
