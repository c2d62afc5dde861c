//! The rule that no master reports damage or differing states, or repairs itself, unless the campaign has damaged it.

use harness::Error;
use serde_json::Value;

use crate::Fleet;

pub const RULE: &str = "integrity";

/// Logged by a master that has found its data damaged, and before each repair.
const DAMAGE_MESSAGES: [&str; 2] = ["the data of this master is damaged", "the scrub has found damage"];
/// No fault excuses this: damage must be found before it reaches the state.
const DIFFERENCE_MESSAGE: &str = "its state differs";

/// Checks what the masters have logged since the last check, and their status now.
pub async fn check(fleet: &mut Fleet) -> Result<(), Error> {
    check_logs(fleet, None)?;
    for host in 0..fleet.len() {
        // Other rules apply to a master that does not answer.
        let Ok(status) = fleet.status(host).await else { continue };
        if let Some(member) = damaged_member(&status) {
            return Err(Error::broken(RULE, format!("master {} reports {member}", host + 1)));
        }
    }
    Ok(())
}

/// Checks what the masters have logged since the last check. The master `damaged` may have found damage.
pub fn check_logs(fleet: &mut Fleet, damaged: Option<usize>) -> Result<(), Error> {
    for host in 0..fleet.len() {
        let is_unfounded = |line: &&String| {
            line.contains(DIFFERENCE_MESSAGE)
                || damaged != Some(host) && DAMAGE_MESSAGES.iter().any(|message| line.contains(message))
        };
        if let Some(line) = fleet.take_log_lines(host)?.iter().find(is_unfounded) {
            return Err(Error::broken(RULE, format!("master {} has logged: {line}", host + 1)));
        }
    }
    Ok(())
}

/// A member that a master's status shows as damaged, or with a different state.
pub fn damaged_member(status: &Value) -> Option<&Value> {
    status["members"].as_array()?.iter().find(|member| !member["damage"].is_null() || member["state_differs"] == true)
}
