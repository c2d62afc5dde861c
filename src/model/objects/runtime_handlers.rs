//! What an agent reports about the runtime handlers of its pods, for `barque upgrade check`.

/// The annotation of a Node with the pods that name a RuntimeClass and run under the engine's default handler: a JSON
/// object with that handler's name for each pod's uid.
pub const DEFAULT_HANDLER_PODS: &str = "barque.io/default-handler-pods";
