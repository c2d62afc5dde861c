//! What NetworkPolicies let pass, by real packets.

mod changes;
mod scene;

use network_model::policies::Direction::{Egress, Ingress};
use network_model::view::Protocol::{Sctp, Tcp, Udp};

use super::*;
use crate::policy::builders::{block, group, ports, rule};
use crate::policy::{Builtin, Enforcement, Ports};
use scene::{HOSTS, NODE_PORT, SERVICE, Scene, arrives, passes};
use std::net::UdpSocket;

fn can_enforce() -> bool {
    let can = can_route() && testkit::precondition::has_ipv6();
    if can {
        assert_eq!(Router::policies_missing(), None);
    }
    can
}

fn at(address: impl Into<IpAddr>, port: u16) -> SocketAddr {
    SocketAddr::new(address.into(), port)
}

fn services() -> [SocketAddr; 2] {
    SERVICE.map(|address| SocketAddr::new(address.parse().unwrap(), 80))
}

fn deny_all(pod: Ipv4Addr) -> Enforcement {
    Enforcement::default().with_policy("deny", pod, Ingress, &[]).with_policy("deny", pod, Egress, &[])
}

#[test]
fn peers_and_ports_of_all_policies_are_additive() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("rules");
    let Scene { east, web, client, far, .. } = &scene;
    let blocks = [block("10.1.0.0/16", &["10.1.2.8/32"]), block("fd12:1::/48", &["fd12:1:0:2::/64"])];
    let by_group = [rule(&[group("clients")], &[ports(Tcp, 8000, 8080), ports(Sctp, 9, 9)])];
    let enforcement = Enforcement::default()
        .with_group("clients", client.addresses())
        .with_named_port("stats", &web.addresses(), Udp, 8125)
        .with_policy("a", web.ipv4, Ingress, &by_group)
        .with_policy("b", web.ipv4, Ingress, &[rule(&blocks, &[Ports::Named("stats".to_owned())])]);
    east.enforce(&enforcement);
    let (near, far_place) = (&client.place, &far.place);
    for (to, service) in web.addresses().into_iter().zip(services()) {
        for probe in [(near, Tcp, at(to, 8000)), (near, Sctp, at(to, 9)), (far_place, Udp, at(to, 8125))] {
            passes(probe, &web.place);
        }
        // The endpoint's port counts, not the Service's.
        near.meets(&web.place, service, at(to, 8080));
        scene.blocks(&[
            (near, Tcp, at(to, 8081)),
            (near, Udp, at(to, 8000)),
            (near, Sctp, at(to, 10)),
            (near, Udp, at(to, 8125)),
            (far_place, Tcp, at(to, 8125)),
            (far_place, Tcp, service),
        ]);
    }
    web.place.reaches(far_place, at(far.ipv4, 80));

    // Both ends must allow, also on one node.
    let to_web = [rule(&[group("web")], &[ports(Tcp, 8080, 8081)])];
    east.enforce(&enforcement.with_group("web", web.addresses()).with_policy("c", client.ipv4, Egress, &to_web));
    for ((to, other), service) in web.addresses().into_iter().zip(far.addresses()).zip(services()) {
        near.meets(&web.place, service, at(to, 8080));
        scene.blocks(&[(near, Tcp, at(to, 8000)), (near, Tcp, at(to, 8081)), (near, Tcp, at(other, 8080))]);
    }

    // A drop names its side.
    let drops = here(east.router.recent_drops()).unwrap();
    for (to, from) in web.addresses().into_iter().zip(client.addresses()) {
        for (port, direction, packets) in [(8000, Egress, 1), (8081, Ingress, 2)] {
            let found = drops.iter().filter(|it| (it.source, it.destination, it.port) == (from, to, Some((Tcp, port))));
            assert_eq!(Vec::from_iter(found.map(|it| (it.direction, it.packets))), [(direction, packets)]);
        }
    }
}

#[test]
fn many_policies_of_one_pod_allow_exactly_their_union() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("many");
    let Scene { east, web, client, far, .. } = &scene;
    let single = |protocol, port| ports(protocol, port, port);
    let enforcement = (0..40).fold(Enforcement::default(), |all, number| {
        let key = number.to_string();
        let own = if number < 20 { vec![single(Tcp, 80)] } else { vec![single(Tcp, 1000 + number), single(Udp, 53)] };
        all.with_policy(&key, web.ipv4, Ingress, &[rule(&[group(&key)], &own)])
    });
    let others = [rule(&[], &[single(Sctp, 9)]), rule(&[group("7")], &[ports(Tcp, 1020, 1021)])];
    let enforcement = enforcement.with_policy("others", web.ipv4, Ingress, &others);
    // The second round swaps the clients.
    for (one, other) in [(client, far), (far, client)] {
        east.enforce(&enforcement.clone().with_group("7", one.addresses()).with_group("33", other.addresses()));
        let (one, other) = (&one.place, &other.place);
        for to in web.addresses() {
            let probe = |(from, protocol, port)| (from, protocol, at(to, port));
            let allowed = [(one, Tcp, 80), (one, Tcp, 1021), (one, Sctp, 9), (other, Tcp, 1033), (other, Udp, 53)];
            for allowed in allowed.map(probe) {
                passes(allowed, &web.place);
            }
            let denied = [(one, Tcp, 1033), (one, Udp, 53), (other, Tcp, 80), (other, Tcp, 1021), (other, Udp, 1033)];
            scene.blocks(&denied.map(probe));
        }
    }
}

#[test]
fn only_the_pod_itself_and_its_node_pass_deny_all() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("exempt");
    let Scene { east, west, web, client, far } = &scene;
    // A container that the machine masquerades, as Docker does.
    let container = Place::new("exempt-container");
    let link = |own: u8| {
        format!("link set c0 up\naddress add 172.17.0.{own}/24 dev c0\naddress add fd17::{own}/64 dev c0 nodad\n")
    };
    for place in [&east.place, &container] {
        place.enter(|| std::fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0")).unwrap();
    }
    east.place
        .run(ip(None, &format!("link add c0 type veth peer name c0 netns {}\n{}", container.0, link(1))))
        .unwrap();
    container.run(ip(None, &(link(2) + "route add default via 172.17.0.1\nroute add ::/0 via fd17::1\n"))).unwrap();
    let masquerade = "add table inet d; add chain inet d out { type nat hook postrouting priority 100; }; \
                      add rule inet d out iifname c0 masquerade";
    east.nft(false, &[masquerade]);
    let uplinks = [IpAddr::V4(east.own.uplink), IpAddr::V6(ipv6(2).uplink)];
    for (to, uplink) in web.addresses().into_iter().zip(uplinks) {
        assert_eq!(container.reaches(&web.place, at(to, 8080)), uplink);
    }

    east.enforce(&deny_all(web.ipv4));
    // Neighbor discovery has to work under the policy.
    web.place.run(ip(None, "neigh flush dev eth0\n")).unwrap();
    for ((to, service), uplink) in web.addresses().into_iter().zip(services()).zip(uplinks) {
        let server = at(to, 8080);
        east.place.reaches(&web.place, server);
        east.place.meets(&web.place, service, server);
        web.place.meets(&web.place, service, server);
        web.place.reaches(&east.place, at(uplink, 8080));
        let strangers = [&client.place, &far.place, &west.place, &container];
        scene.blocks(&strangers.map(|from| [(from, Tcp, server), (from, Tcp, service)]).concat());
    }
    let node_ports = HOSTS.map(|host| at(host, NODE_PORT));
    east.place.meets(&web.place, node_ports[0], at(web.ipv4, 8080));
    web.place.reaches(&east.place, at(HOSTS[0], 8080));
    scene.blocks(&[
        (&west.place, Tcp, node_ports[0]),
        (&client.place, Tcp, node_ports[0]),
        (&container, Tcp, node_ports[0]),
        // These come back under the other router's address.
        (&client.place, Tcp, node_ports[1]),
        (&east.place, Tcp, node_ports[1]),
        (&web.place, Tcp, at(HOSTS[1], 8080)),
    ]);
}

#[test]
fn a_pod_cannot_claim_another_source_address() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("source");
    let Scene { east, west, web, client, far } = &scene;
    let open = [rule(&[group("far")], &[]), rule(&[], &[ports(Udp, 9, 9)])];
    east.enforce(&Enforcement::default().with_group("far", far.addresses()).with_policy("p", web.ipv4, Ingress, &open));
    let listen = |place: &Place, address: SocketAddr| {
        let socket = place.enter(|| UdpSocket::bind(address)).unwrap();
        socket.set_nonblocking(true).unwrap();
        socket
    };
    let uplinks = [IpAddr::V4(east.own.uplink), IpAddr::V6(ipv6(2).uplink)];
    for (to, claimed) in web.addresses().into_iter().cycle().zip([far.addresses(), uplinks].concat()) {
        let server = listen(&web.place, at(to, 8080));
        // With its neighbors known, the router forwards packets in order.
        passes((&client.place, Udp, at(to, 9)), &web.place);
        let flag = if claimed.is_ipv6() { " nodad" } else { "" };
        client.place.run(ip(None, &format!("address add {claimed} dev lo{flag}\n"))).unwrap();
        listen(&client.place, at(claimed, 0)).send_to(b"claimed", at(to, 8080)).unwrap();
        passes((&client.place, Udp, at(to, 9)), &web.place);
        assert!(server.recv(&mut [0; 16]).is_err(), "as {claimed}");
    }

    // Nor inside VXLAN. The rules get another port, at which the test can listen.
    let own = Own { vxlan_port: Some(4790), ..east.own.clone() };
    let (inside, outside) = Planner::default().plan(&View::default(), &own, east.router.host_table());
    east.place.run(east.router.apply(&inside, &outside)).unwrap();
    for (machine, host) in [(east, HOSTS[0]), (east, east.own.uplink), (west, HOSTS[1])] {
        let server = listen(&machine.place, at(host, 4790));
        passes((&web.place, Udp, at(host, 9)), &machine.place);
        listen(&web.place, at(web.ipv4, 0)).send_to(b"tunnel", at(host, 4790)).unwrap();
        passes((&web.place, Udp, at(host, 9)), &machine.place);
        assert!(server.recv(&mut [0; 16]).is_err(), "to {host}");
    }
}

#[test]
fn egress_policy_covers_dns_and_the_api_also_when_another_node_serves_them() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("builtin");
    let Scene { east, west, web, .. } = &scene;
    let Own { dns, api, router, .. } = east.own;
    let all =
        [(Builtin::DnsUdp, Udp, at(dns, 53)), (Builtin::DnsTcp, Tcp, at(dns, 53)), (Builtin::Api, Tcp, at(api, 443))];
    for (builtin, protocol, to) in all {
        let probe = (&web.place, protocol, to);
        let directly = (&web.place, protocol, at(router, to.port()));
        east.enforce(&deny_all(web.ipv4).with_builtins("deny", &[builtin]));
        arrives(probe, east.router.namespace(), to);
        arrives(directly, east.router.namespace(), directly.2);
        arrives(probe, west.router.namespace(), at(west.own.router, to.port()));

        // Rules for addresses do not open them.
        let others = Vec::from_iter(all.iter().map(|it| it.0).filter(|other| *other != builtin));
        east.enforce(
            &deny_all(web.ipv4).with_policy("all", web.ipv4, Egress, &[rule(&[], &[])]).with_builtins("all", &others),
        );
        scene.blocks(&[probe, directly]);
        let agent = || (UdpSocket::bind(to).unwrap(), TcpListener::bind(to).unwrap());
        let _sockets = enter(east.router.namespace(), agent);
        scene.blocks(&[probe]);
    }
}
