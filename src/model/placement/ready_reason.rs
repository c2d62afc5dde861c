//! Reasons of a Node's `Ready` condition that decide whether its pods stay. Agents write them, and the leader reads them.
//!
//! An agent of any release overwrites the condition when it starts, which withdraws what it had announced.

/// The agent was stopped and is expected back. Its containers keep running.
pub const AGENT_RESTARTING: &str = "AgentRestarting";
/// Set by the leader: the agent is silent, but other nodes reach the node's router.
pub const AGENT_UNREACHABLE: &str = "AgentUnreachable";
/// The container engine does not answer, but its containers keep running.
pub const RUNTIME_UNREACHABLE: &str = "ContainerRuntimeUnreachable";
/// The machine is rebooting.
pub const REBOOTING: &str = "NodeRebooting";
/// The machine is being powered off or halted.
pub const SHUTTING_DOWN: &str = "NodeShuttingDown";
