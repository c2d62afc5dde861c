//! Relocation of a local cluster whose folder was moved or copied. One that was moved stays the same cluster. A copy
//! becomes another cluster, with other ports and another id, so that both can run at once and neither uses the other's
//! processes, containers, masters or agents.

use std::path::{Path, PathBuf};

use commands::files::remove_if_present;
use commands::kubeconfig;
use commands::progress::Progress;
use master::Member;
use master::config::{MasterFile, PortFile};

use crate::Error;
use crate::local::down;
use crate::local::layout::{self, GATEWAY, Layout, LocalMaster};
use crate::local::location::{self, Origin};

/// Updates the files of a cluster that was moved or copied, before anything is started from them, and returns its
/// layout.
pub async fn relocate_if_needed(dir: &Path, layout: Layout, progress: &mut Progress) -> Result<Layout, Error> {
    let origin = location::origin(dir, &layout)?;
    // What follows changes the files that show it.
    location::record_origin(dir, &origin)?;
    let layout = match origin {
        Origin::Here => layout,
        Origin::Moved(from) => {
            progress.note(&format!("this cluster was moved from {}", from.display()));
            // What still runs writes to where the folder was.
            down::stop(dir, &layout, progress).await?;
            for master in &layout.masters {
                update_paths(dir, master)?;
            }
            layout
        }
        Origin::Copied(from) => {
            progress.note(&format!("this is a copy of {}: it becomes a separate cluster", from.display()));
            make_independent(dir, &layout)?
        }
    };
    // Last: a relocation that was interrupted begins again.
    location::record_location(dir)?;
    if let Err(error) = base::ports::restore(dir, &layout.ports()).and_then(|()| layout.ranges.restore(dir)) {
        progress.note(&format!(
            "failed to reserve this cluster's ports and address ranges, so another cluster may take them while it is \
             stopped: {error}"
        ));
    }
    Ok(layout)
}

/// Makes a copy a cluster of its own.
fn make_independent(dir: &Path, original: &Layout) -> Result<Layout, Error> {
    let count = |all: usize| u8::try_from(all).unwrap_or(u8::MAX);
    let mut layout = Layout::plan(dir, count(original.masters.len()), count(original.nodes.len()), original.runtime)?;
    // The copied state has them.
    layout.ranges = original.ranges.clone();
    let cluster = base::random::uid();
    let addresses = layout.api_addresses();
    let members: Vec<Member> = layout
        .masters
        .iter()
        .zip(&addresses)
        .map(|(master, api)| Member {
            name: master.name.clone(),
            peer: format!("127.0.0.1:{}", master.peers),
            api: format!("https://{api}"),
        })
        .collect();
    for master in &layout.masters {
        let folder = layout::process_dir(dir, &master.name);
        if folder.join("master.json").exists() {
            master::assign_to_cluster(&folder, &cluster, &members)?;
            update_paths(dir, master)?;
            update_ports(dir, master, &addresses[..1])?;
        } else {
            master::check_unused(&folder)?;
            // It had not joined yet, and is not to join the original.
            remove_if_present(&folder.join("config.json"))?;
            remove_if_present(&folder.join("joining.json"))?;
        }
    }
    for node in &layout.nodes {
        node::relocate(&layout::process_dir(dir, &node.name), &cluster, &addresses)?;
    }
    let names = layout.masters.iter().map(|it| &*it.name).chain(layout.nodes.iter().map(|it| &*it.name));
    for name in names.chain([GATEWAY]) {
        // The process is the original's.
        remove_if_present(&layout::process_dir(dir, name).join("process.json"))?;
    }
    kubeconfig::remove(&layout::kubeconfig_path(dir))?;
    layout.save(dir)?;
    Ok(layout)
}

/// Makes a master's configuration name the folder that it lies in.
fn update_paths(dir: &Path, master: &LocalMaster) -> Result<(), Error> {
    edit(dir, master, |file, folder| {
        let before = std::mem::replace(&mut file.dir, folder.to_owned());
        let Some(before) = before.parent() else { return };
        let token = file.join.as_mut().map(|join| &mut join.token_file);
        let audit = file.audit.as_mut().into_iter().flat_map(|audit| [&mut audit.policy_file, &mut audit.path]);
        for path in token.into_iter().chain(audit.flatten()) {
            if let Ok(rest) = path.strip_prefix(before) {
                *path = dir.join(rest);
            }
        }
    })
}

/// Makes a master's configuration name its own ports, and the masters by which it would join.
fn update_ports(dir: &Path, master: &LocalMaster, masters: &[String]) -> Result<(), Error> {
    let port = |port: u16| PortFile { listen: ([127, 0, 0, 1], port).into(), advertise: None };
    edit(dir, master, |file, _| {
        (file.api, file.peers) = (port(master.api), port(master.peers));
        if let Some(join) = &mut file.join {
            join.masters = masters.to_vec();
        }
    })
}

fn edit(dir: &Path, master: &LocalMaster, change: impl FnOnce(&mut MasterFile, &Path)) -> Result<(), Error> {
    let folder = layout::process_dir(dir, &master.name);
    let path: PathBuf = folder.join("config.json");
    if !path.exists() {
        return Ok(());
    }
    let mut file: MasterFile = configuration::read(&path)?;
    change(&mut file, &folder);
    Ok(configuration::write(&path, &file)?)
}
