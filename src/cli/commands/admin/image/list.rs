//! `barque image list`: one row for each name and image.

use backup_model::text::{ago, size};
use explain::text::printable;
use image_model::Reference;
use image_model::api::{Listed, ListedSource};
use jiff::Timestamp;

use super::requests;
use crate::flags::AdministratorOptions;
use crate::output::{aligned, show};
use crate::{Error, kubeconfig};

const COLUMNS: [&str; 8] = ["Name", "Digest", "Arch", "Size", "Source", "Age", "Backup", "Nodes"];
/// How many nodes a row names. The others are counted.
const NODES_SHOWN_MAX: usize = 3;

pub async fn run(options: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
    let listing = requests::list(&client).await.map_err(requests::to_user_error)?;
    show(options.output, &listing, || table(&listing.items, base::clock::now()));
    Ok(())
}

fn table(items: &[Listed], now: Timestamp) -> String {
    if items.is_empty() {
        return "The cluster has no images yet. Import one with `barque image import NAME`.\n".to_owned();
    }
    aligned(COLUMNS, items.iter().map(|listed| cells(listed, now).map(|cell| printable(&cell))).collect())
}

fn cells(listed: &Listed, now: Timestamp) -> [String; 8] {
    let (source, backup) = match listed.source {
        ListedSource::Import => ("import", if listed.is_backed_up { "yes" } else { "no" }),
        // Only imported images are backed up.
        ListedSource::Registry => ("registry", "-"),
        ListedSource::Machine => ("machine", "-"),
    };
    [
        short_name(&listed.name),
        listed.image.digest.short().to_owned(),
        listed.image.architecture.clone(),
        size(listed.image.size_bytes),
        source.to_owned(),
        ago(listed.time, now).trim_end_matches(" ago").to_owned(),
        backup.to_owned(),
        nodes(listed),
    ]
}

/// The name, with only the first digits of a registry's digest.
fn short_name(name: &Reference) -> String {
    match name.digest() {
        Some(digest) => name.to_string().replace(digest.hex(), digest.short()),
        None => name.to_string(),
    }
}

fn nodes(listed: &Listed) -> String {
    let unavailable = listed.unavailable_nodes.iter().map(|node| format!("({node})"));
    let all: Vec<String> = listed.nodes.iter().cloned().chain(unavailable).collect();
    match all.len() {
        0 => "none".to_owned(),
        count if count <= NODES_SHOWN_MAX => all.join(","),
        count => format!("{},+{}", all[..NODES_SHOWN_MAX - 1].join(","), count + 1 - NODES_SHOWN_MAX),
    }
}

#[cfg(test)]
mod tests {
    use image_model::{Digest, Image};

    use super::*;

    #[test]
    fn table_shortens_digests_and_long_lists_of_nodes() {
        let listed = |name: &str, source, nodes: &str, unavailable: &str| Listed {
            name: name.parse().unwrap(),
            image: Image { digest: Digest::of(b"a"), architecture: "amd64".into(), size_bytes: 300 << 20 },
            source,
            time: Timestamp::UNIX_EPOCH,
            nodes: nodes.split_whitespace().map(String::from).collect(),
            unavailable_nodes: unavailable.split_whitespace().map(String::from).collect(),
            is_backed_up: true,
        };
        let items = [
            listed("app:1", ListedSource::Import, "a b", "c"),
            listed(&format!("db@{}", Digest::of(b"b")), ListedSource::Registry, "a b c d e", ""),
            listed("tool:2", ListedSource::Machine, "", ""),
        ];
        assert_eq!(
            table(&items, Timestamp::from_second(30).unwrap()),
            "\
NAME                    DIGEST        ARCH   SIZE       SOURCE    AGE  BACKUP  NODES
app:1                   ca978112ca1b  amd64  300.0 MiB  import    30s  yes     a,b,(c)
db@sha256:3e23e8160039  ca978112ca1b  amd64  300.0 MiB  registry  30s  -       a,b,+3
tool:2                  ca978112ca1b  amd64  300.0 MiB  machine   30s  -       none
"
        );
    }
}
