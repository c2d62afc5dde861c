//! The choice of a kubeconfig without `KUBECONFIG`. Commands then look in /etc/barque, so these tests need a test host.

use testkit::require;

use crate::setup::hosts::{Lan, REQUIREMENTS, is_supported};

#[test]
fn master_remove_refuses_to_choose_between_two_kubeconfigs() {
    require!(is_supported(), "{REQUIREMENTS}");
    let lan = Lan::new();
    let host = lan.host(1, "laptop");
    // In a folder with a local cluster, for somebody who has another one, too.
    host.sh("cd && mkdir .barque .kube && touch .barque/kubeconfig .kube/config").ok();
    let run = host.sh("cd && barque master remove master-1");
    assert!(run.code == Some(2) && run.stderr.contains("select a cluster with --kubeconfig"), "{run:?}");
}
