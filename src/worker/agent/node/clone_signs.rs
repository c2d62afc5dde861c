//! Signs that another machine runs as this node. The agent only publishes them: see [`objects::node_claims`].

use objects::node_claims::{CLAIMS, REFUSED_CLONE};
use serde_json::Value;

/// A value that changes whenever the claims to the Node need another look.
#[derive(Debug, Clone, Default)]
pub struct CloneSigns {
    /// How often the node's Lease was not as this agent had left it.
    pub lease_conflicts: u64,
    /// The Node's uid, and its annotations about claims.
    fields: [Value; 3],
}

impl CloneSigns {
    /// Records a version of the Node, and returns whether it differs in a field that matters.
    pub(super) fn observe(&mut self, node: &Value) -> bool {
        let metadata = &node["metadata"];
        let fields = [&metadata["uid"], &metadata["annotations"][CLAIMS], &metadata["annotations"][REFUSED_CLONE]];
        if self.fields.each_ref() == fields {
            return false;
        }
        self.fields = fields.map(Value::clone);
        true
    }
}
