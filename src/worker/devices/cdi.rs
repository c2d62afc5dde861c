//! The devices in the machine's specifications of the Container Device Interface (CDI). The `kind` of a specification is
//! the resource. Only names and device nodes are read here: the container engine applies the specification.
//!
//! A specification may name one device several times, as NVIDIA's does with an index, a UUID and `all`. So the ID of a
//! device is its device nodes, and a name that includes another device is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::inventory::{Access, Device, Offer, Offers, RESOURCES_MAX, is_extended_resource};
use crate::problem::Problem;

/// Where Docker looks for specifications by default. A name in a later directory replaces that in an earlier one.
pub const CDI_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

const FILE_BYTES_MAX: u64 = 8 << 20;

/// By convention, the name of all devices of a kind together.
const ALL: &str = "all";

/// Separates the device nodes in the ID of a device.
const NODE_SEPARATOR: &str = ",";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    cdi_version: String,
    kind: String,
    devices: Vec<NamedDevice>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedDevice {
    name: String,
    container_edits: Option<ContainerEdits>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerEdits {
    device_nodes: Option<Vec<DeviceNode>>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeviceNode {
    path: String,
    host_path: Option<String>,
    major: Option<i64>,
    minor: Option<i64>,
}

impl DeviceNode {
    /// The device's path on the machine; `None` if it is made from its numbers.
    fn on_machine(&self) -> Option<&str> {
        match self.host_path.as_deref() {
            Some(path) if !path.is_empty() => Some(path),
            _ if self.major.unwrap_or(0) == 0 => Some(&self.path),
            _ => None,
        }
    }

    fn identity(&self) -> String {
        let numbers = || format!("{}:{}", self.major.unwrap_or(0), self.minor.unwrap_or(0));
        self.on_machine().map_or_else(numbers, str::to_owned)
    }
}

/// One name of a device.
#[derive(Debug)]
struct Entry {
    nodes: Vec<DeviceNode>,
    file: PathBuf,
    /// Another file of the same directory that has the name. The engine then refuses it.
    rival: Option<PathBuf>,
}

/// A file, and what changes with its content: inode, size and time.
type Stamp = (PathBuf, u64, u64, i64, i64);

/// The specifications as they were last read.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    stamps: Vec<Stamp>,
    /// By kind and name.
    entries: BTreeMap<String, BTreeMap<String, Entry>>,
}

impl Catalog {
    /// Reads the files again if one has changed. A file that cannot be used is logged, and hides no other.
    pub fn refresh(&mut self, dirs: &[PathBuf]) {
        let stamps: Vec<Stamp> = dirs.iter().flat_map(|dir| stamps(dir)).collect();
        if stamps == self.stamps {
            return;
        }
        self.entries.clear();
        for (file, _, size, ..) in &stamps {
            match read(file, *size) {
                Ok(specification) => self.add(file, specification),
                Err(reason) => tracing::warn!(file = %file.display(), reason, "ignoring CDI specification"),
            }
        }
        self.stamps = stamps;
    }

    fn add(&mut self, file: &Path, specification: Specification) {
        if is_internal(&specification.kind) {
            return;
        }
        let entries = self.entries.entry(specification.kind).or_default();
        for device in specification.devices {
            let earlier = entries.get(&device.name).map(|entry| entry.file.clone());
            let rival = earlier.filter(|earlier| earlier.parent() == file.parent());
            let nodes = device.container_edits.and_then(|edits| edits.device_nodes).unwrap_or_default();
            entries.insert(device.name, Entry { nodes, file: file.to_owned(), rival });
        }
    }

    /// The offers of the specifications, with their present health.
    pub fn offers(&self, engine_lacks_cdi: bool) -> Offers {
        let mut offers = Offers::new();
        for (kind, entries) in self.entries.iter().take(RESOURCES_MAX) {
            let mut offer = Offer::new();
            for (name, nodes) in distinct(entries) {
                let full_name = format!("{kind}={name}");
                let id = if nodes.is_empty() { full_name.clone() } else { Vec::from_iter(nodes).join(NODE_SEPARATOR) };
                let problem = if engine_lacks_cdi { Some(Problem::no_cdi()) } else { problem(name, &entries[name]) };
                offer.insert(id, Device { access: Access::Cdi(full_name), problem });
            }
            offers.insert(kind.clone(), offer);
        }
        offers
    }
}

/// The files of a directory that are meant as specifications, by name.
fn stamps(dir: &Path) -> BTreeSet<Stamp> {
    let mut stamps = BTreeSet::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if matches!(extension(&path), "json" | "yaml" | "yml")
            && let Ok(file) = fs::metadata(&path)
            && file.is_file()
        {
            stamps.insert((path, file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
        }
    }
    stamps
}

fn extension(path: &Path) -> &str {
    path.extension().and_then(|extension| extension.to_str()).unwrap_or_default()
}

fn read(file: &Path, size: u64) -> Result<Specification, String> {
    if extension(file) == "yml" {
        return Err("Docker reads only .json and .yaml: rename it".to_owned());
    }
    if size > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
    }
    let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
    let text = text.trim_start_matches('\u{feff}');
    // Like the engine, this accepts either format under either name.
    let specification: Specification = match serde_json::from_str(text) {
        Ok(specification) => specification,
        Err(_) => serde_saphyr::from_str_with_options(text, serde_saphyr::options! { coerce_quoted_scalars: true })
            .map_err(|error| error.without_snippet().to_string())?,
    };
    if specification.cdi_version.is_empty() || specification.devices.is_empty() {
        return Err("it needs a cdiVersion and devices".to_owned());
    }
    if !is_extended_resource(&specification.kind) && !is_internal(&specification.kind) {
        return Err(format!("its kind {:?} is not a resource name such as example.com/gpu", specification.kind));
    }
    Ok(specification)
}

/// Whether a plugin or driver has written this kind for its own use, as NVIDIA's and Intel's do. Its devices are given out
/// under another resource.
fn is_internal(kind: &str) -> bool {
    let vendor = kind.split('/').next().unwrap_or_default();
    vendor.split('.').any(|label| label == "k8s") || matches!(vendor, "management.nvidia.com" | "runtime.nvidia.com")
}

/// One name for each device of a kind, with its device nodes. Devices may share some nodes, such as one for control.
fn distinct(entries: &BTreeMap<String, Entry>) -> Vec<(&str, BTreeSet<String>)> {
    let mut candidates = BTreeMap::new();
    for (name, entry) in entries {
        if name != ALL || entries.len() == 1 {
            let nodes: BTreeSet<String> = entry.nodes.iter().map(DeviceNode::identity).collect();
            // Parts come before what includes them, and a UUID before an index.
            candidates.insert((nodes.len(), std::cmp::Reverse(name.len()), name.as_str()), nodes);
        }
    }
    let mut kept: Vec<(&str, BTreeSet<String>)> = Vec::new();
    for ((_, _, name), nodes) in candidates {
        if kept.iter().all(|(_, other)| other.is_empty() || !other.is_subset(&nodes)) {
            kept.push((name, nodes));
        }
    }
    kept
}

/// Whether one of two IDs of a kind includes the device nodes of the other. That is so for the same device before and after
/// its specification was generated again with more or fewer nodes.
pub(crate) fn is_same_device(one: &str, other: &str) -> bool {
    let one: BTreeSet<&str> = one.split(NODE_SEPARATOR).collect();
    let other: BTreeSet<&str> = other.split(NODE_SEPARATOR).collect();
    one.is_subset(&other) || other.is_subset(&one)
}

fn problem(name: &str, entry: &Entry) -> Option<Problem> {
    let file = entry.file.display();
    if let Some(rival) = &entry.rival {
        return Some(Problem::new(format!("{} and {file} both define {name}", rival.display()), "remove one of them"));
    }
    let missing = entry.nodes.iter().filter_map(DeviceNode::on_machine).find(|path| !Path::new(path).exists())?;
    let cause = format!("{missing} in {file} does not exist");
    Some(Problem::new(cause, "attach the device and load its driver, or generate the specification again"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A specification with devices such as `0=null,zero`, whose nodes are in /dev.
    fn specification(kind: &str, devices: &str) -> String {
        let device = |word: &str| {
            let (name, nodes) = word.split_once('=').unwrap();
            let nodes = Vec::from_iter(nodes.split_terminator(',').map(|node| json!({"path": format!("/dev/{node}")})));
            json!({"name": name, "containerEdits": {"deviceNodes": nodes}})
        };
        let devices = Vec::from_iter(devices.split(' ').map(device));
        json!({"cdiVersion": "0.6.0", "kind": kind, "devices": devices}).to_string()
    }

    /// The CDI names in files of the directories `etc` and `run`, each with its problem.
    fn devices_in(files: &[(&str, &str)]) -> BTreeMap<String, Option<String>> {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["etc", "run"].map(|name| root.path().join(name));
        dirs.iter().for_each(|dir| fs::create_dir(dir).unwrap());
        let mut catalog = Catalog::default();
        for (name, content) in files {
            fs::write(root.path().join(name), content).unwrap();
            catalog.refresh(&dirs);
        }
        let mut found = BTreeMap::new();
        for device in catalog.offers(false).into_values().flat_map(Offer::into_values) {
            let Access::Cdi(name) = device.access else { panic!("{device:?}") };
            found.insert(name, device.problem.map(|problem| problem.cause));
        }
        found
    }

    #[test]
    fn overlapping_names_give_each_device_once() {
        for (devices, expected) in [
            ("0=a GPU-1=a all=a", "GPU-1"),
            ("0=a,b 1=c,d GPU-x=a,b GPU-y=c,d all=a,b,c,d", "GPU-x GPU-y"),
            ("0=a 1=b pair=a,b", "0 1"),
            ("0:0=gpu,cap1 0:1=gpu,cap2 all=gpu,cap1,cap2", "0:0 0:1"),
            ("all=a,b", "all"),
            ("x= y= all=", "x y"),
        ] {
            let found = devices_in(&[("etc/a.json", &specification("a.com/gpu", devices))]);
            let names = Vec::from_iter(found.keys().map(|name| name.trim_start_matches("a.com/gpu=")));
            assert_eq!(names.join(" "), expected, "{devices}");
        }
    }

    #[test]
    fn device_is_unhealthy_on_an_engine_without_cdi() {
        let mut catalog = Catalog::default();
        catalog.add(Path::new("a.json"), serde_json::from_str(&specification("a.com/b", "0=null")).unwrap());
        let problem = |engine_lacks_cdi| catalog.offers(engine_lacks_cdi)["a.com/b"]["/dev/null"].problem.clone();
        assert_eq!(problem(false), None);
        assert!(problem(true).unwrap().remedy.starts_with("upgrade Docker to 28.2"));
    }

    #[test]
    fn files_are_read_as_editors_save_them_and_a_bad_one_hides_no_other() {
        let yaml = "\u{feff}---\r\n# by hand\r\ncdiVersion: 0.5.0\r\nkind: a.com/yaml\r\ndevices:\r\n- name: 0\r\n  \
                    containerEdits:\r\n    env: [A=b]\r\n    deviceNodes:\r\n    - {path: /dev/x, hostPath: /dev/null}\r\n\
                    containerEdits:\r\n";
        let found = devices_in(&[
            ("etc/a.yaml", yaml),
            ("etc/b.json", &format!("\u{feff}{}", specification("a.com/json", "0=zero").replace(',', ",\n\t"))),
            ("etc/broken.yaml", "kind: [a"),
            ("etc/empty.json", ""),
            ("etc/c.yaml.bak", &specification("a.com/backup", "0=null")),
            ("etc/d.yml", &specification("a.com/yml", "0=null")),
            ("etc/e.json", &specification("no-domain", "0=null")),
            ("run/f.json", &specification("k8s.device-plugin.nvidia.com/gpu", "0=null")),
        ]);
        assert_eq!(found, BTreeMap::from([("a.com/json=0".to_owned(), None), ("a.com/yaml=0".to_owned(), None)]));
    }

    #[test]
    fn later_directory_replaces_a_name_and_two_files_of_one_directory_conflict() {
        let missing = specification("a.com/b", "0=no-such-device");
        let present = specification("a.com/b", "0=null");
        let problem = |files: &[(&str, &str)]| devices_in(files).remove("a.com/b=0").unwrap().unwrap_or_default();
        assert!(problem(&[("etc/a.json", &missing)]).starts_with("/dev/no-such-device in "));
        assert_eq!(problem(&[("etc/a.json", &missing), ("run/a.json", &present)]), "");
        assert_eq!(problem(&[("etc/a.json", &missing), ("etc/a.json", &present)]), "", "a change is read");
        assert!(problem(&[("etc/a.json", &present), ("etc/b.json", &present)]).ends_with("both define 0"));
    }
}
