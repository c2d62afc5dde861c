//! Lets replies reach a pod that have one hop left when they arrive at its router.
//!
//! AWS's metadata service limits who can read it by the TTL of its replies: 1 for the machine alone, 2 for containers
//! too. Pods are two hops away, so the router does not count itself. With a TTL of 1 the machine still drops the reply.

use super::names::UPLINK;
use super::programs::nft;
use std::path::Path;

/// Adds the rules to a router. They have a table of their own, because not every kernel allows them and nothing else
/// depends on them.
pub(super) async fn install(router: &Path) {
    let rule = format!("add rule inet barque-hops replies iifname \"{UPLINK}\" ct direction reply");
    // `create` fails if the table exists, which leaves it unchanged.
    let commands = format!(
        "create table inet barque-hops\n\
         add chain inet barque-hops replies {{ type filter hook prerouting priority -150 ; }}\n\
         {rule} ip ttl 1 ip ttl set 2\n\
         {rule} ip6 hoplimit 1 ip6 hoplimit set 2\n"
    );
    if let Err(error) = nft(Some(router), &commands).await
        && !error.to_string().contains("File exists")
    {
        tracing::warn!(%error, "failed to add the hop limit rules; on AWS, pods need a metadata hop limit of 3");
    }
}
