//! `barque kubeconfig --update`: replaces the addresses of masters that have left or moved in a kubeconfig. The rest of the
//! file stays as it is, with its comments and other clusters.

use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::time::Duration;

use client::kubeconfig::Server;
use client::{Address, Call, Client, Endpoints, Kubeconfig};
use identity::{ReloadableCert, files, tls};

use crate::{Error, kubeconfig, status};

/// How long a server may take to show that it is there.
const DEADLINE: Duration = Duration::from_secs(3);

/// Updates the file. The cluster is asked at the addresses in it, and at `servers`.
pub async fn run(path: &Path, servers: &[String]) -> Result<(), Error> {
    let file = Kubeconfig::load(path)?;
    kubeconfig::check_dates(&file, &[path.to_owned()])?;
    let named = file.endpoints()?.addresses();
    let given = servers.iter().map(|server| server.parse()).collect::<Result<Vec<Address>, _>>()?;
    let own = file.credential.map(ReloadableCert::new).transpose()?;
    let endpoints = Endpoints::in_order(given.into_iter().chain(named.clone()))?;
    let client = Client::new(endpoints, tls::api_client(&file.trust, own)?);
    let masters = status::masters(&client).await;
    let running: Vec<Address> =
        masters.iter().filter(|(.., view)| view.is_ok()).map(|(_, address, _)| address.clone()).collect();
    if running.is_empty() {
        let reasons: Vec<String> = masters.into_iter().filter_map(|(.., view)| view.err()).collect();
        return Err(Error::Usage(format!(
            "{} is unchanged, because no master answers ({}): name one that runs with --servers HOST:PORT",
            path.display(),
            reasons.join("; ")
        )));
    }
    let mut gone = Vec::new();
    for address in named.iter().filter(|address| masters.iter().all(|(_, member, _)| member != *address)) {
        // It may be a gateway, a load balancer, or another name of a master.
        if client.request_to(address, Call::get("/livez").deadline(DEADLINE)).await.is_err() {
            gone.push(address);
        }
    }
    if gone.is_empty() {
        println!("{} is unchanged: each of its servers is a master of the cluster or leads to one.", path.display());
        return Ok(());
    }
    let unnamed = running.iter().filter(|address| !named.contains(address));
    let changes: Vec<_> = gone.into_iter().zip(unnamed.chain(running.iter().cycle())).collect();
    rewrite(path, &file.servers, &changes)?;
    for (from, to) in changes {
        println!("{from} is no master and does not answer: replaced by {to}.");
    }
    Ok(())
}

fn rewrite(path: &Path, servers: &[Server], changes: &[(&Address, &Address)]) -> Result<(), Error> {
    // A symbolic link stays one.
    let path = path.canonicalize().map_err(Error::file("find", path))?;
    let mut text = std::fs::read_to_string(&path).map_err(Error::file("read", &path))?;
    for (from, to) in changes {
        let entries: BTreeSet<_> =
            servers.iter().filter(|server| server.address == **from).map(|server| &server.cluster).collect();
        text = replace(&text, from, to, entries.len()).ok_or_else(|| {
            Error::Usage(format!(
                "{} is unchanged, because {from} may be in it for another cluster, too: change it with `kubectl config set-cluster NAME \
                 --server={to}`",
                path.display()
            ))
        })?;
    }
    // It stays readable for its users, also when root changes it.
    let before = std::fs::metadata(&path).map_err(Error::file("read", &path))?;
    files::write_private(&path, text.as_bytes())?;
    chown(&path, Some(before.uid()), Some(before.gid()))
        .and_then(|()| std::fs::set_permissions(&path, before.permissions()))
        .map_err(Error::file("keep the owner and the mode of", &path))
}

/// The text with another URL; `None` unless the former one is there `expected` times: another cluster may have it, too.
fn replace(text: &str, from: &Address, to: &Address, expected: usize) -> Option<String> {
    let separates = |letter: char| letter.is_whitespace() || "\"',{}".contains(letter);
    let (mut found, mut changed) = (0, String::new());
    for piece in text.split_inclusive(separates) {
        let word = piece.trim_end_matches(separates);
        if word.contains("://") && word.parse::<Address>().is_ok_and(|address| address == *from) {
            found += 1;
            changed.push_str(&format!("{to}{}", &piece[word.len()..]));
        } else {
            changed.push_str(piece);
        }
    }
    (found == expected).then_some(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_one_url_changes() {
        let replaced = |text: &str| replace(text, &"a:644".parse().unwrap(), &"b:1".parse().unwrap(), 1);
        let yaml = "# büro\r\nserver: https://a:644\r\nserver: https://a:6443\r\n";
        assert_eq!(replaced(yaml).unwrap(), "# büro\r\nserver: https://b:1\r\nserver: https://a:6443\r\n");
        assert_eq!(replaced(r#"{"server":"https://a:644"}"#).unwrap(), r#"{"server":"https://b:1"}"#);
        assert_eq!(replaced("server: https://a:644\nserver: https://a:644"), None, "one is another cluster's");
        assert_eq!(replaced("server: https://c:644"), None);
    }
}
