//! What the kernel tells of changes in a network namespace.

use super::super::changes::Changes;
use super::super::names::VXLAN;
use super::super::programs::bridge;
use super::*;

#[test]
fn kernel_notifications_fire_only_on_changes() {
    testkit::require!(can_route(), "root, ip and nft");
    let place = Place::new("changes");
    let pod = Place::new("changes-pod");
    place.run(async {
        let links = format!(
            "link add {VXLAN} type vxlan id 7 dstport 4789 nolearning\nlink set {VXLAN} up\n\
             link add p0207 type veth peer name eth0 netns {}\naddress add 10.1.2.1/24 dev p0207\nlink set p0207 up\n",
            pod.0
        );
        ip(None, &links).await.unwrap();
        let device = State::read(None).await.unwrap().link(VXLAN).unwrap().index;
        let mut changes = Changes::listen(Some(&place.path())).await.unwrap();
        assert!(changes.any(device), "nothing is known at first");
        let neighbour = format!("neigh add 10.1.3.1 lladdr 02:00:00:00:00:01 dev {VXLAN} nud permanent\n");
        ip(None, "neigh add 10.1.2.7 lladdr 02:00:00:00:00:02 dev p0207 nud stale\n").await.unwrap();
        State::read(None).await.unwrap();
        assert!(!changes.any(device), "a pod was heard of");
        for commands in [&neighbour, "route add 10.9.0.0/16 dev p0207\n", "route flush 10.9.0.0/16\n"] {
            ip(None, commands).await.unwrap();
            assert!(changes.any(device), "{commands}");
            assert!(!changes.any(device), "{commands}");
        }
        for change in ["append", "delete"] {
            let entry = format!("fdb {change} 02:00:00:00:00:01 dev {VXLAN} dst 192.0.2.12 vni 9\n");
            bridge(None, &entry).await.unwrap();
            assert!(changes.any(device), "{entry}");
        }
        for text in ["add table ip t\n", "add chain ip t c\n", "flush ruleset\n"] {
            order("nft", &["-f", "-"], None, text).await.unwrap();
            assert!(changes.any(device), "{text}");
            assert!(!changes.any(device), "{text}");
        }
    });
}
