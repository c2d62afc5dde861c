//! `barque history`.

use explain::history::{self, History, Query};

use crate::Error;
use crate::admin::quorum;
use crate::insight::args::HistoryArgs;
use crate::insight::request;

/// Shows who changed what.
pub async fn run(args: HistoryArgs) -> Result<(), Error> {
    let (client, usual) = request::connect(args.cluster.kubeconfig)?;
    let query = Query {
        namespace: args.namespace.or(usual.filter(|_| args.object.is_some())),
        object: args.object,
        since_seconds: args.since.map(|since| since.as_secs()),
        limit: args.limit.into(),
        diffs: !args.no_diff,
    };
    let history: History = quorum::guard(&client, request::ask(&client, history::PATH, &query)).await?;
    request::show(args.cluster.output, &history, || history.render());
    Ok(())
}
