//! The commands that set up a machine, run on test hosts with a stand-in for systemd.

mod hosts;
mod init_join;
mod kubeconfig;
mod leave;
