//! What exec and attach sessions have in common over WebSocket and SPDY: their options and their exit status.

use crate::limits::EXIT_CODE_DEADLINE;
use runtime::SessionControl;
use serde_json::{Value, json};
use spdy::remotecommand::StreamOptions;

/// The options of an exec or attach session.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionOptions {
    /// The streams that the client asked for.
    pub streams: StreamOptions,
    /// Whether the client gets the program's exit code. After an attach it gets success, as upstream: the code stands
    /// in the pod's status, and `kubectl run` takes anything but success for a failure to attach.
    pub reports_exit_code: bool,
}

impl SessionOptions {
    /// The exit code for the client, once the program's output has ended.
    pub async fn exit_code(self, control: &SessionControl) -> Result<i32, String> {
        if !self.reports_exit_code {
            return Ok(0);
        }
        match tokio::time::timeout(EXIT_CODE_DEADLINE, control.exit_code()).await {
            Ok(code) => code.map_err(|error| error.to_string()),
            Err(_) => Err("the exit code is unknown".to_owned()),
        }
    }
}

/// The `Status` for a program's exit code, with upstream's messages.
pub(super) fn exit_status(code: Result<i32, String>) -> Value {
    match code {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Err(reason) => json!({
            "metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
            "message": format!("Internal error occurred: {reason}"),
        }),
    }
}
