//! The link between a pod and its node's router.

use super::names::pod_link;
use super::plan::{self, NEIGHBOUR, ROUTER};
use super::programs::{ip, try_ip};
use super::state::{Plan, Route, State};
use super::{Error, HOST, Setup, conntrack, peers, settings};
use ipnet::{Ipv4Net, Ipv6Net};
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The pod's end.
pub(super) const INTERFACE: &str = "eth0";

/// Gives a pod its link and addresses. Nothing is touched that is right. With `has_policies`, a new pod does not
/// inherit the tracked connections of its addresses, which would pass unchecked.
pub(super) async fn attach(
    setup: &Setup,
    router: &Path,
    pod: &Path,
    address: Ipv4Addr,
    ipv6: Option<Ipv6Addr>,
    has_policies: bool,
) -> Result<(), Error> {
    let own = &setup.own;
    let reserved = [own.router, own.uplink, own.pods.network(), own.pods.broadcast()];
    if !own.pods.contains(&address) || reserved.contains(&address) {
        return Err(Error::Address(address));
    }
    let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino()));
    let given = identity(pod).map_err(|source| Error::Namespace { path: pod.to_owned(), source })?;
    if identity(Path::new(HOST)).is_ok_and(|host| host == given) {
        return Err(Error::HostNamespace(pod.to_owned()));
    }

    let link = pod_link(address);
    let mut outside = State::read(Some(router)).await?;
    let mut within = State::read(Some(pod)).await?;
    let mtu = plan::mtu(setup, &State::default(), &outside);
    if !matches!((outside.link(&link), within.link(INTERFACE)), (Some(one), Some(other)) if one.joins(other)) {
        settings::pod(pod).await?;
        // What a former pod at this address, or a former router, has left.
        for (namespace, state, name) in [(router, &outside, link.as_str()), (pod, &within, INTERFACE)] {
            if state.link(name).is_some() {
                try_ip(Some(namespace), &format!("link delete dev {name}\n")).await?;
            }
        }
        if has_policies {
            for own in [IpAddr::V4(address)].into_iter().chain(ipv6.map(IpAddr::V6)) {
                conntrack::forget_between(router, own.is_ipv6(), move |_, from, to| from == own || to.ip() == own)
                    .await?;
            }
        }
        let pair = format!(
            "link add name {link} mtu {mtu} type veth peer name {INTERFACE} mtu {mtu} netns {}\n",
            pod.display()
        );
        ip(Some(router), &pair).await?;
        outside = State::read(Some(router)).await?;
        within = State::read(Some(pod)).await?;
    }
    // The MTU may have changed before this process knew the pod.
    ip(Some(pod), &peers::resize(&within, mtu, |name| name == INTERFACE)).await?;
    ip(Some(router), &peers::resize(&outside, mtu, |name| name == link)).await?;
    let (there, here) = plans(setup, &link, address, ipv6);
    ip(Some(router), &there.commands(&outside)).await?;
    ip(Some(pod), &here.commands(&within)).await
}

/// What the router and the pod have for each other.
fn plans(setup: &Setup, link: &str, address: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> (Plan, Plan) {
    let router = setup.own.router;
    let mut there = Plan {
        links: vec![(link.to_owned(), Vec::new())],
        routes: [Route::new(IpAddr::from(address), link).from(router)].into(),
    };
    let mut addresses = vec![IpAddr::from(address)];
    let mut routes = BTreeSet::from([Route::new(Ipv4Net::default(), INTERFACE).via(router).from(address)]);
    if let Some(ipv6) = ipv6 {
        there.links[0].1.push(ROUTER.into());
        there.routes.insert(Route::new(IpAddr::from(ipv6), link));
        addresses.extend([IpAddr::from(ipv6), NEIGHBOUR.into()]);
        routes.insert(Route::new(Ipv6Net::default(), INTERFACE).via(ROUTER).from(ipv6));
    }
    let here = Plan { links: vec![("lo".to_owned(), Vec::new()), (INTERFACE.to_owned(), addresses)], routes };
    (there, here)
}
