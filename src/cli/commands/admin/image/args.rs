//! The flags of `barque image`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use image_model::Reference;

use super::naming::parse_name;
use crate::flags::AdministratorOptions;

/// `barque image …`.
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Copy images from this computer to the nodes
    ///
    /// The command succeeds once two nodes have each image, or the only node of its architecture. From then on, every pod
    /// that names the image runs it, in any namespace, with any pull policy, and even if a registry has that name too. An
    /// image that the nodes already have is not sent again.
    ///
    /// Importing a name again replaces its image, for all architectures. Running containers keep theirs, and the command
    /// prints the `kubectl rollout restart` for each of their workloads. An import that fails or is interrupted leaves the
    /// name as it was. If a master or a node fails meanwhile, the command continues with another.
    ///
    /// A source is a file if that file exists, and otherwise an image of the `docker` program, which follows DOCKER_HOST
    /// and the current context. Write ./app for the file, and app:latest for the image. An image is not pulled.
    ///
    /// A file is a tar archive in Docker's format or with an OCI layout, as from `docker save`, `docker buildx build
    /// --output`, `podman save`, `skopeo copy` or `ctr images export`. It may be compressed with gzip, zstd, xz or bzip2.
    /// All its images are imported, under the names in the archive. Those of Podman begin with `localhost/`. Of an image
    /// for several platforms, the Linux architectures that the cluster has nodes for are imported, each in its lowest
    /// variant. Sources that have the same name for different architectures form one such image.
    ///
    /// Every source but a plain file is first unpacked to a temporary file in $TMPDIR, or else in /var/tmp. The command
    /// needs an administrator's permissions, and a connection only to the masters.
    Import(ImportArgs),
    /// List the images, and the nodes that have them
    ///
    /// The source of an image is `import`, or else the place from which a workload got it: a `registry`, or the `machine`
    /// on which it was built or loaded. Nodes fetch such images from each other when the registry is unreachable. A node
    /// in parentheses is not Ready. With `-o json`, all nodes and the whole digests are shown.
    ///
    /// The digest is that of the image's configuration. It is the image ID in Docker's classic store.
    List {
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Remove an imported image
    ///
    /// The name then means what a registry or a node's own Docker has under it. Running containers are not affected, and
    /// the nodes delete their copies once nothing uses them.
    Remove {
        /// The name under which the image was imported
        #[arg(value_parser = parse_name)]
        name: Reference,
        /// Remove it although workloads use it, or would after a rollback. Their new pods may fail to start
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: AdministratorOptions,
    },
}

/// `barque image import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// An image of this computer's Docker, an archive, or - for an archive on standard input
    #[arg(required = true, value_name = "SOURCE")]
    pub sources: Vec<PathBuf>,
    /// The name for pods, in place of those in the sources, which must then have only one image. May be repeated
    #[arg(long = "name", value_name = "NAME", value_parser = parse_name)]
    pub names: Vec<Reference>,
    #[command(flatten)]
    pub options: AdministratorOptions,
}
