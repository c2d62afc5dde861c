//! Policies over time: incremental changes, restarts, repairs, and connections that exist already.

use super::scene::{Machine, Pod};
use super::*;
use crate::kernel::policies::TABLE;
use crate::policy::builders::{Changes, scattered};
use crate::policy::{self, LocalNode, allows};

/// The router's table with its handle, which changes when the table is replaced.
fn header(machine: &Machine) -> String {
    machine.nft(true, &["--handle", "--terse", "list", "table", "inet", TABLE]).lines().next().unwrap().to_owned()
}

/// The chains and sets of a listing, whatever their order, without the recent drops.
fn parts(listing: &str) -> BTreeSet<&str> {
    let content = listing.split_once('\n').unwrap().1.trim_end().trim_end_matches('}');
    content.split("\n\n").map(str::trim).filter(|part| !part.contains("flags dynamic")).collect()
}

/// The two ends of a UDP connection that has carried a datagram each way.
fn connection(client: &Pod, server: &Pod, family: usize) -> [UdpSocket; 2] {
    let ends = [client, server].map(|pod| at(pod.addresses()[family], 7000));
    let sockets = [(client, ends[0], ends[1]), (server, ends[1], ends[0])].map(|(pod, own, other)| {
        let socket = pod.place.enter(|| UdpSocket::bind(own)).unwrap();
        socket.connect(other).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    });
    exchange(&sockets);
    sockets
}

fn exchange([client, server]: &[UdpSocket; 2]) {
    for (from, to) in [(client, server), (server, client)] {
        from.send(b"data").unwrap();
        to.recv(&mut [0; 8]).unwrap();
    }
}

#[test]
fn incremental_updates_match_a_full_load_and_give_the_expected_verdicts() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let (scene, scratch) = (Scene::new("steps"), Place::new("steps-fresh"));
    let Scene { east, web, client, far, .. } = &scene;
    let node = LocalNode::new(&east.own, east.own.ipv6.as_ref(), None);
    let pods = [web, client, far];
    let addresses = pods.map(Pod::addresses).concat();
    let mut random = Changes { seed: 29, pods: vec![web.ipv4, client.ipv4], addresses };
    // A pod that is never removed keeps the table.
    let mut enforcement = deny_all(Ipv4Addr::new(10, 1, 2, 99));
    east.enforce(&enforcement);
    let (first, mut verdicts) = (header(east), [0, 0]);
    for step in 0..40 {
        for _ in 0..=random.below(2) {
            enforcement = random.change(enforcement);
        }
        east.enforce(&enforcement);
        let table = policy::Planner::default().plan(&enforcement, &node).unwrap();
        scratch.run(order("nft", &["-f", "-"], None, &format!("flush ruleset\n{}", table.create(TABLE)))).unwrap();
        let list = ["list", "table", "inet", TABLE];
        let fresh = String::from_utf8(scratch.run(order("nft", &list, None, "")).unwrap()).unwrap();
        assert_eq!(parts(&east.nft(true, &list)), parts(&fresh), "step {step}");

        let mut blocked = Vec::new();
        for _ in 0..12 {
            let (from, family, (protocol, port)) = (random.below(3), random.below(2), random.port());
            let (from, to) = (pods[from], pods[(from + 1 + random.below(2)) % 3]);
            let (source, target) = (from.addresses()[family], to.addresses()[family]);
            let allowed =
                [(Egress, source, target), (Ingress, target, source)].into_iter().all(|(direction, pod, peer)| {
                    allows(&enforcement, &node, direction, pod, peer, (target, protocol, port))
                });
            let probe = (&from.place, protocol, at(target, port));
            if allowed {
                passes(probe, &to.place);
            } else {
                blocked.push(probe);
            }
            verdicts[usize::from(allowed)] += 1;
        }
        scene.blocks(&blocked);
    }
    assert_eq!(header(east), first, "a change failed, and the table was replaced");
    assert!(verdicts.iter().all(|count| *count > 50), "{verdicts:?}");
}

#[test]
fn rules_outlast_the_agent_and_come_back_after_a_flush() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let mut scene = Scene::new("lasting");
    let tables = |east: &Machine| [true, false].map(|in_router| east.nft(in_router, &["list", "tables"]));
    let without = tables(&scene.east);
    scene.east.enforce(&Enforcement::default());
    assert_eq!(tables(&scene.east), without);
    let (enforcement, target) = (deny_all(scene.web.ipv4), at(scene.web.ipv4, 8080));
    scene.east.enforce(&enforcement);
    let with = tables(&scene.east).map(|list| BTreeSet::from_iter(list.lines().map(str::to_owned)));

    // A new agent leaves the table alone until it knows the policies, and then lets nothing through.
    let restart = |east: &mut Machine| {
        east.router = east.place.run(Router::open(setup(&east.own.node, 2, HOSTS[0]))).unwrap();
    };
    restart(&mut scene.east);
    assert!(!scene.east.repair());
    scene.blocks(&[(&scene.client.place, Tcp, target)]);
    let server = scene.web.place.enter(|| UdpSocket::bind(target)).unwrap();
    let sender = scene.client.place.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    std::thread::scope(|scope| {
        let takeover = scope.spawn(|| scene.east.enforce(&enforcement));
        while !takeover.is_finished() {
            sender.send_to(b"probe", target).unwrap();
        }
    });
    server.set_nonblocking(true).unwrap();
    assert!(server.recv(&mut [0; 8]).is_err(), "a packet passed during the takeover");

    let on_machine = format!("flush table inet {}-policy", scene.east.router.host_table());
    let in_router = ["flush", "delete"].map(|verb| format!("{verb} table inet {TABLE}"));
    for (is_router, wipe) in [(true, &in_router[0]), (true, &in_router[1]), (false, &on_machine)] {
        assert!(!scene.east.repair(), "{wipe}");
        scene.east.nft(is_router, &[wipe.as_str()]);
        assert!(scene.east.repair(), "{wipe}");
        scene.blocks(&[(&scene.client.place, Tcp, target)]);
    }
    assert_eq!(tables(&scene.east).map(|list| BTreeSet::from_iter(list.lines().map(str::to_owned))), with);

    restart(&mut scene.east);
    scene.east.enforce(&Enforcement::default());
    assert_eq!(tables(&scene.east), without);
    passes((&scene.client.place, Tcp, target), &scene.web.place);

    scene.east.enforce(&enforcement);
    let Setup { cluster, node, .. } = setup(&scene.east.own.node, 2, HOSTS[0]);
    scene.east.place.run(Router::remove(&cluster, &node)).unwrap();
    assert!(!scene.east.nft(false, &["list", "tables"]).contains("barque"));
}

#[test]
fn rules_on_the_machine_are_removed_although_the_namespace_of_the_router_is_gone() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("gone");
    let Setup { cluster, node, .. } = setup(&scene.east.own.node, 2, HOSTS[0]);
    let names = crate::kernel::names::Names::new(&cluster, &node);
    scene.east.place.run(ip(None, &format!("link delete dev {}\n", names.uplink))).unwrap();
    here(ip(None, &format!("netns delete {}\n", names.namespace))).unwrap();
    assert!(scene.east.nft(false, &["list", "tables"]).contains("barque"));
    scene.east.place.run(Router::remove(&cluster, &node)).unwrap();
    assert!(!scene.east.nft(false, &["list", "tables"]).contains("barque"));
}

#[test]
fn connections_outlast_a_new_policy_but_not_their_pod() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("tracked");
    let Scene { east, web, client, far, .. } = &scene;
    let is_dropped = |sender: &UdpSocket| {
        sender.send(b"data").unwrap();
        let (from, to) = (sender.local_addr().unwrap().ip(), sender.peer_addr().unwrap().ip());
        testkit::until("the datagram is dropped", || {
            here(east.router.recent_drops()).unwrap().iter().any(|it| (it.source, it.destination) == (from, to))
        });
    };
    let earlier = [0, 1].map(|family| connection(far, client, family));
    let from_peers = [rule(&[group("peers")], &[])];
    let enforcement = deny_all(client.ipv4).with_policy("p", web.ipv4, Ingress, &from_peers);
    east.enforce(&enforcement.clone().with_group("peers", far.addresses()));
    earlier.iter().for_each(exchange);

    // A new pod with the address of `client` does not inherit its connections.
    let _successor = Pod::new("tracked-successor", east, 8);
    earlier.iter().for_each(|[sender, _]| is_dropped(sender));
    drop(earlier);

    // Nor does one with the address of a former peer.
    let allowed = [0, 1].map(|family| connection(far, web, family));
    east.enforce(&enforcement.with_group("peers", []));
    east.repair();
    allowed.iter().for_each(|[sender, _]| is_dropped(sender));
}

#[test]
fn recent_drops_are_bounded_and_a_full_set_still_drops() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("bounded");
    let Scene { east, web, client, .. } = &scene;
    east.enforce(&Enforcement::default().with_policy("p", web.ipv4, Ingress, &[rule(&[], &[ports(Udp, 9, 9)])]));
    let open = (&client.place, Udp, at(web.ipv4, 9));
    passes(open, &web.place);
    let server = web.place.enter(|| UdpSocket::bind((web.ipv4, 3000))).unwrap();
    let sender = client.place.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    for port in 1000..=3000 {
        sender.send_to(b"probe", (web.ipv4, port)).unwrap();
    }
    passes(open, &web.place);
    server.set_nonblocking(true).unwrap();
    assert!(server.recv(&mut [0; 8]).is_err());
    let count = here(east.router.recent_drops()).unwrap().len();
    assert!((1..=1024).contains(&count), "{count}");
}

#[test]
fn a_hundred_thousand_peers_and_ranges_are_enforced() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("huge");
    let Scene { east, web, client, far, .. } = &scene;
    let ranges = scattered(100_000).chain([far.ipv4.into()]);
    let ranges = Vec::from_iter(ranges.map(|address| policy::Peer::Block { cidr: address.into(), except: Vec::new() }));
    let rules = [rule(&ranges, &[ports(Tcp, 80, 80)]), rule(&[group("g")], &[ports(Tcp, 81, 81)])];
    let enforcement = Enforcement::default().with_policy("p", web.ipv4, Ingress, &rules);
    east.enforce(&enforcement.clone().with_group("g", scattered(100_000)));
    let by_group = (&client.place, Tcp, at(web.ipv4, 81));
    passes((&far.place, Tcp, at(web.ipv4, 80)), &web.place);
    scene.blocks(&[(&client.place, Tcp, at(web.ipv4, 80)), by_group]);
    east.enforce(&enforcement.with_group("g", scattered(100_000).chain(client.addresses())));
    passes(by_group, &web.place);
}

/// The two ends of a new TCP connection: the client's, then the server's.
fn stream(client: &Pod, server: &Pod, family: usize) -> [TcpStream; 2] {
    let listener = server.place.enter(|| TcpListener::bind(at(server.addresses()[family], 0))).unwrap();
    let target = listener.local_addr().unwrap();
    [client.place.enter(|| TcpStream::connect_timeout(&target, PATIENCE)).unwrap(), listener.accept().unwrap().0]
}

/// Asserts that a connection through `machine` carries nothing, although its server sends first.
#[track_caller]
fn is_cut(machine: &Machine, [mut client, mut server]: [TcpStream; 2]) {
    server.write_all(b"push").unwrap();
    client.write_all(b"data").unwrap();
    let to = server.local_addr().unwrap();
    testkit::until("the client's segment is dropped", || {
        let drops = here(machine.router.recent_drops()).unwrap();
        drops.iter().any(|it| it.destination == to.ip() && it.port == Some((Tcp, to.port())))
    });
    client.set_nonblocking(true).unwrap();
    assert!(client.read(&mut [0; 8]).is_err(), "the server's segment has arrived");
}

#[test]
fn a_server_cannot_revive_a_revoked_connection() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("revived");
    let Scene { east, web, far, .. } = &scene;
    for (direction, client, server) in [(Ingress, far, web), (Egress, web, far)] {
        let enforcement = Enforcement::default().with_policy("p", web.ipv4, direction, &[rule(&[group("g")], &[])]);
        east.enforce(&enforcement.clone().with_group("g", far.addresses()));
        let streams = [0, 1].map(|family| stream(client, server, family));
        east.enforce(&enforcement.with_group("g", []));
        east.repair();
        for ends in streams {
            is_cut(east, ends);
        }
        // The other direction is still open.
        server.place.reaches(&client.place, at(client.ipv4, 7001));
    }
}

#[test]
fn repair_neither_waits_for_a_running_policy_load_nor_retries_a_failed_one() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let scene = Scene::new("busy");
    let Scene { east, web, client, .. } = &scene;
    let (enforcement, probe) = (deny_all(web.ipv4), (&client.place, Tcp, at(web.ipv4, 8080)));
    east.enforce(&enforcement);
    east.nft(true, &["flush", "table", "inet", TABLE]);
    let loading = east.router.0.policies.try_lock().unwrap();
    let checked = east.place.run(async { tokio::time::timeout(PATIENCE, east.router.repair()).await });
    assert!(matches!(checked, Ok(Ok(false))), "{checked:?}");
    drop(loading);
    // The next load makes up for the check.
    east.enforce(&enforcement);
    scene.blocks(&[probe]);

    // Without the router's namespace every load fails.
    here(ip(None, &format!("netns delete {}\n", east.router.host_table()))).unwrap();
    east.place.run(east.router.enforce(&enforcement.with_policy("p", client.ipv4, Ingress, &[]))).unwrap_err();
    assert!(!east.place.run(east.router.repair_policies(true)).unwrap());
}

#[test]
fn connections_of_a_peer_removed_while_the_agent_was_down_are_cut() {
    testkit::require!(can_enforce(), "root, ip, nft and IPv6");
    let mut scene = Scene::new("away");
    let Scene { east, web, client, far, .. } = &mut scene;
    let earlier = connection(far, web, 0);
    let enforcement = Enforcement::default().with_policy("p", web.ipv4, Ingress, &[rule(&[group("g")], &[])]);
    let saved = enforcement.clone().with_group("g", client.addresses());
    east.enforce(&saved);
    let ends = stream(client, web, 0);
    east.router = east.place.run(Router::open(setup(&east.own.node, 2, HOSTS[0]))).unwrap();
    let peers = [peer("away-east", 2, HOSTS[0]), peer("away-west", 3, HOSTS[1])];
    east.place.run(east.router.set_peers(&peers, &Encryption::default())).unwrap();
    here(east.router.inherit(saved));
    east.enforce(&enforcement.with_group("g", []));
    east.repair();
    is_cut(east, ends);
    exchange(&earlier);
}
