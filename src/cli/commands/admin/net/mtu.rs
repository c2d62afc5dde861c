//! The advice for nodes between which large packets are dropped: which machines need which MTU. Pure.

use explain::text::names;
use network_model::findings::RouterFindings;
use network_model::pod_encryption::Phase;

/// What VXLAN and WireGuard add to a pod's packet.
const VXLAN_BYTES: usize = 50;
const WIREGUARD_BYTES: usize = 60;
/// By how much to lower an MTU when that of the path is unknown: enough for the usual tunnels.
const GUESS_BYTES: usize = 100;

/// The MTU of a machine's interface, by the largest packet that its router sends.
pub fn of_machine(found: &RouterFindings) -> Option<usize> {
    let is_encrypted = found.encryption.as_ref().is_some_and(|report| report.phase != Phase::Off);
    let bytes = found.peers.iter().map(|peer| peer.full_bytes).max().filter(|bytes| *bytes > 0)?;
    Some(bytes + if is_encrypted { WIREGUARD_BYTES } else { VXLAN_BYTES })
}

/// What to do on these machines, each given with its MTU.
pub fn remedy(machines: &[(String, usize)]) -> String {
    let least = machines.iter().map(|(_, mtu)| *mtu).min().unwrap_or(0);
    let most = machines.iter().map(|(_, mtu)| *mtu).max().unwrap_or(0);
    let those = |wanted: &dyn Fn(usize) -> bool| {
        names(&machines.iter().filter(|(_, mtu)| wanted(*mtu)).map(|(name, _)| name).collect::<Vec<_>>())
    };
    let advice = if least < most {
        format!(
            "the machines' MTUs differ. Run `ip link set dev NAME mtu {least}` on {}, or raise the MTU to {most} on {} \
             if the network carries that",
            those(&|mtu| mtu > least),
            those(&|mtu| mtu < most)
        )
    } else {
        format!(
            "the network carries less than the machines' MTU of {most}. Lower it on {}, for example with `ip link set \
             dev NAME mtu {}`, and check again",
            those(&|_| true),
            if most > 1500 { 1500 } else { most.saturating_sub(GUESS_BYTES) }
        )
    };
    format!("{advice}. Pod interfaces adjust automatically.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_machines_to_change_and_never_their_present_mtu() {
        for (mtus, expected) in [
            ([1500, 1500, 1400], "mtu 1400` on a and b, or raise the MTU to 1500 on c if"),
            ([1500, 9000, 1450], "mtu 1450` on a and b, or raise the MTU to 9000 on a and c if"),
            ([1400, 1400, 1400], "on a, b and c, for example with `ip link set dev NAME mtu 1300`"),
            ([9000, 9000, 9000], "mtu 1500`"),
        ] {
            let text = remedy(&["a", "b", "c"].map(str::to_owned).into_iter().zip(mtus).collect::<Vec<_>>());
            assert!(text.contains(expected), "{text}");
        }
    }
}
