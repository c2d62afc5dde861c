//! Reads, verifies and writes the tar files in which container images travel. All I/O is synchronous, and memory does not
//! grow with the size of an image.
//!
//! # Terms
//!
//! - An *archive* is a tar file with images, as `docker save` or an OCI tool writes it. Its entries are *members*.
//! - A *configuration* is the JSON document of one image. Its digest identifies the image.
//! - A *layer* is a tar file inside the archive, plain or compressed. The configuration lists each layer's *diff ID*, which is
//!   the digest of the layer without compression.
//!
//! [`verify`] stands between a sender and a container engine. [`read_images`] lists the images in a user's file, and a
//! [`Package`] writes one of them as an archive of its own.

mod compression;
mod contents;
mod documents;
mod error;
mod examine;
mod files;
mod image;
pub mod members;
mod oci;
mod package;
#[cfg(test)]
mod scenarios;
pub mod verify;

pub use compression::Compression;
pub use contents::read_images;
pub use error::Error;
pub use image::ArchivedImage;
pub use package::Package;

/// The size of the pieces in which layers are read, hashed and written.
const BUFFER_BYTES: usize = 256 * 1024;
