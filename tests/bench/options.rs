//! The flags that all comparisons share.

use std::path::PathBuf;

use clap::ValueEnum;
use harness::{Cluster, Error};
use serde::{Deserialize, Serialize};

/// The programs of Kubernetes' control plane.
const KUBERNETES_PROGRAMS: [&str; 3] = ["kube-apiserver", "kube-scheduler", "kube-controller-manager"];

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    Barque,
    Kubernetes,
    Etcd,
    Nomad,
    /// The build of Barque that `--beside` names.
    #[value(skip)]
    Beside,
    #[value(skip)]
    Swarm,
}

impl System {
    /// Its name in tables and plots.
    pub fn name(self) -> &'static str {
        match self {
            Self::Barque => "Barque",
            Self::Kubernetes => "Kubernetes",
            Self::Etcd => "etcd",
            Self::Nomad => "Nomad",
            Self::Beside => "other build",
            Self::Swarm => "Swarm",
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// The `barque` program to measure [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Runs, each on a new cluster; medians are reported [default: 3; scale: 1; failures: 5]
    #[arg(long, alias = "rounds", value_parser = clap::value_parser!(u16).range(1..))]
    runs: Option<u16>,
    /// Systems to measure in alternation; etcd only takes part in creates and failures, Nomad in failures
    /// [default: all that are installed]
    #[arg(long, value_delimiter = ',')]
    systems: Vec<System>,
    /// Measure only Barque
    #[arg(long, conflicts_with = "systems")]
    alone: bool,
    /// Compare with another build of `barque` instead of Kubernetes and etcd
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["alone", "systems"])]
    beside: Option<PathBuf>,
    /// Directory with Kubernetes' programs [default: where `tests/tools/install.sh bench` installs them]
    #[arg(long, value_name = "DIR")]
    kubernetes: Option<PathBuf>,
    /// Directory for results, tables and plots
    #[arg(long, value_name = "DIR", env = "BARQUE_BENCH_OUT", default_value = "docs/plots")]
    pub out: PathBuf,
    /// Add to the saved runs of the same measurements instead of replacing them
    #[arg(long)]
    pub append: bool,
}

impl Options {
    /// The run numbers, from 1.
    pub fn runs(&self, default: u16) -> std::ops::RangeInclusive<u16> {
        1..=self.runs.unwrap_or(default)
    }

    /// The `barque` program of a build.
    pub fn program(&self, system: System) -> Result<PathBuf, Error> {
        match if system == System::Beside { &self.beside } else { &self.program } {
            Some(path) => path.canonicalize().map_err(Error::system(format!("find {}", path.display()))),
            None => Cluster::binary_beside(),
        }
    }

    /// The directory with Kubernetes' programs.
    pub fn kubernetes(&self) -> PathBuf {
        self.kubernetes.clone().unwrap_or_else(|| testkit::precondition::clients_folder().join("kubernetes/bin"))
    }

    /// Nomad's program, where `tests/tools/install.sh bench` installs it.
    pub fn nomad(&self) -> PathBuf {
        testkit::precondition::clients_folder().join("nomad-1.11.3/bin/nomad")
    }

    /// The builds of Barque to measure.
    pub fn builds(&self) -> Vec<System> {
        self.beside.iter().map(|_| System::Beside).chain([System::Barque]).collect()
    }

    /// The systems to measure among Barque, Kubernetes and etcd.
    pub fn systems(&self) -> Result<Vec<System>, Error> {
        self.systems_among(&[System::Barque, System::Kubernetes, System::Etcd])
    }

    /// The systems to measure. One that is not installed is skipped with a notice, unless `--systems` names it.
    pub fn systems_among(&self, supported: &[System]) -> Result<Vec<System>, Error> {
        if let Some(system) = self.systems.iter().find(|system| !supported.contains(system)) {
            return Err(Error::Aborted(format!("this benchmark does not measure {}", system.name())));
        }
        if self.alone || self.beside.is_some() {
            return Ok(self.builds());
        }
        let mut systems = Vec::new();
        for &system in supported {
            let named = self.systems.contains(&system);
            if !named && !self.systems.is_empty() {
                continue;
            }
            let Some(program) = self.missing_program(system) else {
                systems.push(system);
                continue;
            };
            let reason =
                format!("{} cannot be measured: {program} is missing; run tests/tools/install.sh bench", system.name());
            if named {
                return Err(Error::Aborted(reason));
            }
            eprintln!("bench: {reason}");
        }
        Ok(systems)
    }

    /// The selected systems that serve the Kubernetes API.
    pub fn planes(&self) -> Result<Vec<System>, Error> {
        Ok(self.systems()?.into_iter().filter(|system| *system != System::Etcd).collect())
    }

    fn missing_program(&self, system: System) -> Option<String> {
        let on_path = |name: &str| testkit::precondition::program(name).is_none().then(|| name.to_owned());
        match system {
            System::Etcd => on_path("etcd"),
            System::Nomad if !self.nomad().is_file() => Some(self.nomad().display().to_string()),
            System::Kubernetes => {
                let mut programs = KUBERNETES_PROGRAMS.iter().map(|name| self.kubernetes().join(name));
                let missing = programs.find(|path| !path.is_file()).map(|path| path.display().to_string());
                missing.or_else(|| on_path("etcd")).or_else(|| on_path("openssl"))
            }
            _ => None,
        }
    }
}
