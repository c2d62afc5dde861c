//! Tells a user how to renew the certificate in a kubeconfig. The command for that depends on whom the certificate
//! names: a node, an administrator, a user from `barque user add`, or anybody else.
//!
//! The advice appears in the error about an expired kubeconfig, and in `barque status` before that.

use client::kubeconfig::Server;
use identity::names::{GROUP_ADMINISTRATORS, GROUP_AUTHENTICATED};
use identity::{Caller, Credential};

use crate::flags;

/// The signer makes a certificate valid from this long before it was issued.
const BACKDATING_MINUTES: i64 = 5;
const MINUTES_PER_HOUR: i64 = 60;
const MINUTES_PER_DAY: i64 = 24 * MINUTES_PER_HOUR;

/// Returns how to get a new certificate like this one, as a sentence without its period. `servers` are those of the
/// certificate's kubeconfig.
pub fn remedy(credential: &Credential, servers: &[Server]) -> String {
    let valid_minutes = (credential.not_after().as_second() - credential.not_before().as_second()) / 60;
    let holder = credential.caller().unwrap_or_else(Caller::anonymous);
    remedy_for(&holder, valid_minutes - BACKDATING_MINUTES, servers)
}

fn remedy_for(holder: &Caller, life_minutes: i64, servers: &[Server]) -> String {
    let user = &holder.user;
    // `barque user` issues certificates without groups, so their holders are only in `system:authenticated`. It also
    // accepts only certain names.
    let is_from_barque_user = holder.groups == [GROUP_AUTHENTICATED] && flags::user_name(user).is_ok();
    if holder.node().is_some() {
        "`sudo barque kubeconfig --install` on that node renews it".into()
    } else if holder.is_in(GROUP_ADMINISTRATORS) {
        "`sudo barque kubeconfig --install` renews a member's own, `barque kubeconfig --servers HOST:PORT` on a master \
         prints a new one, and `barque up` writes that of a local cluster"
            .into()
    } else if is_from_barque_user {
        format!(
            "`barque user renew {user}{}{}`, run by an administrator, prints a new one",
            expires_flag(life_minutes),
            servers_flag(servers)
        )
    } else {
        format!("`kubectl certificate approve` issues a new one for a CertificateSigningRequest of the user {user:?}")
    }
}

/// Returns ` --servers …` for the same servers, or nothing if a new kubeconfig has them by default. A server with a
/// `tls-server-name` has an address that the cluster does not know, so the renewal has to name that address again.
fn servers_flag(servers: &[Server]) -> String {
    if servers.iter().all(|server| server.tls_server_name.is_none()) {
        return String::new();
    }
    let addresses: Vec<String> = servers.iter().map(|server| server.address.authority()).collect();
    format!(" --servers {}", addresses.join(","))
}

/// Returns ` --expires …` for the same lifetime, or nothing if the flag does not accept that lifetime.
fn expires_flag(minutes: i64) -> String {
    let life = if minutes % MINUTES_PER_DAY == 0 {
        format!("{}d", minutes / MINUTES_PER_DAY)
    } else if minutes % MINUTES_PER_HOUR == 0 {
        format!("{}h", minutes / MINUTES_PER_HOUR)
    } else {
        format!("{minutes}m")
    };
    if flags::certificate_life(&life).is_ok() { format!(" --expires {life}") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_keeps_a_translated_address() {
        let server = Server {
            name: "barque".into(),
            cluster: "barque".into(),
            address: "203.0.113.7:16443".parse().unwrap(),
            tls_server_name: Some("kubernetes".into()),
        };
        let remedy = remedy_for(&Caller::authenticated("alice", Vec::new()), 60, &[server]);
        assert!(remedy.contains("renew alice --expires 1h --servers 203.0.113.7:16443`"), "{remedy}");
    }

    #[test]
    fn remedy_keeps_the_identity_and_the_lifetime() {
        for (user, group, minutes, command) in [
            ("alice", None, 30 * 24 * 60, "`barque user renew alice --expires 30d`"),
            ("alice", None, 36 * 60, "renew alice --expires 36h`"),
            ("alice", None, 10, "renew alice --expires 10m`"),
            ("alice", None, 3, "renew alice`"),
            ("alice", Some("developers"), 60, "CertificateSigningRequest"),
            ("Alice Smith", None, 60, "CertificateSigningRequest"),
            ("system:node:n1", Some("system:nodes"), 60, "--install` on that node"),
            ("admin", Some(GROUP_ADMINISTRATORS), 60, "--install` renews a member's own"),
        ] {
            let remedy = remedy_for(&Caller::authenticated(user, group.map(str::to_owned)), minutes, &[]);
            assert!(remedy.contains(command), "{remedy}");
            assert_eq!(remedy.contains("--servers"), user == "admin", "{remedy}");
        }
    }
}
