//! What is read from the kernel, compared with what `ip` was told.

use super::*;
use crate::kernel::Neighbours;
use crate::kernel::state::Route;

fn machine(name: &str) -> Place {
    let machine = Place::new(name);
    let commands = "link add name eth0 address 02:00:00:00:00:0a mtu 1400 type veth peer name bq0123456789
        link set dev eth0 up
        link set dev bq0123456789 up
        link add name tunnel type vxlan id 7 local 192.0.2.7 dstport 4789
        address add 192.0.2.7/24 dev eth0
        address add 198.51.100.1 peer 198.51.100.2 dev eth0
        address add 2001:db8::7/64 dev eth0 nodad
        address add 2001:db8::8/64 dev eth0 nodad preferred_lft 0
        address add 10.244.0.254/32 dev bq0123456789
        route add default via 192.0.2.1 src 192.0.2.7
        route add default via fe80::2 dev eth0
        route add 128.0.0.0/1 dev eth0 metric 5
        route add 10.9.8.7 dev eth0 table 51820
        route add 10.8.0.0/16 table 7 nexthop via 192.0.2.1 nexthop via 192.0.2.2
        route add blackhole 10.7.0.0/16
        route add unreachable fd01::/48
        route add 10.244.0.0/15 dev bq0123456789
";
    machine.run(ip(None, commands)).unwrap();
    machine
}

#[test]
fn links_and_main_routes_are_listed() {
    testkit::require!(can_route(), "root, ip and nft");
    let machine = machine("state");
    let state = here(State::read(Some(&machine.path()))).unwrap();
    let eth0 = state.link("eth0").unwrap();
    assert_eq!((eth0.mac.as_str(), eth0.mtu, eth0.up), ("02:00:00:00:00:0a", 1400, true));
    assert!(eth0.joins(state.link("bq0123456789").unwrap()));
    let addresses: Vec<String> =
        eth0.addresses.iter().map(IpAddr::to_string).filter(|it| !it.starts_with("fe80")).collect();
    assert_eq!(addresses, ["192.0.2.7", "198.51.100.1", "2001:db8::7"]);
    let tunnel = state.link("tunnel").unwrap();
    assert_eq!((tunnel.vxlan, tunnel.up), (Some((7, Ipv4Addr::new(192, 0, 2, 7), 4789)), false));
    assert_eq!(
        state.routes.iter().map(Route::to_string).collect::<Vec<_>>(),
        [
            "0.0.0.0/0 via 192.0.2.1 dev eth0 onlink src 192.0.2.7",
            "10.244.0.0/15 dev bq0123456789",
            "128.0.0.0/1 dev eth0 metric 5",
            "192.0.2.0/24 dev eth0 src 192.0.2.7",
            "198.51.100.2/32 dev eth0 src 198.51.100.1",
            "::/0 via fe80::2 dev eth0 metric 1024",
            "unreachable fd01::/48 metric 1024",
        ]
    );
}

#[test]
fn used_ranges_exclude_own_links_and_default_routes() {
    testkit::require!(can_route(), "root, ip and nft");
    let found = machine("ranges").run(Neighbours::read()).unwrap();
    let routes = found.routes.iter().filter(|(destination, _)| destination.addr().is_ipv4());
    assert_eq!(
        routes.map(|(destination, link)| format!("{destination} {link}")).collect::<Vec<_>>(),
        ["10.7.0.0/16 ", "10.8.0.0/16 eth0", "10.9.8.7/32 eth0", "192.0.2.0/24 eth0", "198.51.100.2/32 eth0"]
    );
    let addresses = found.addresses.iter().map(|(address, _)| address.to_string()).filter(|it| !it.starts_with("fe80"));
    assert_eq!(
        addresses.collect::<Vec<_>>(),
        ["127.0.0.1", "192.0.2.7", "198.51.100.1", "::1", "2001:db8::7", "2001:db8::8"]
    );
}
