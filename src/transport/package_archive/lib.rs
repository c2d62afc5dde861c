//! Reads the packages of Barque: Debian packages, RPMs and tarballs.
