//! Masters and agents as processes: setup, membership, failures, backups, upgrades and fault campaigns.

mod agreement;
#[cfg(test)]
mod api_names;
#[cfg(test)]
mod backup_store;
#[cfg(test)]
mod campaigns;
#[cfg(test)]
mod clock_jumps;
mod clones;
mod deployed;
mod deployment;
mod disk;
mod fixture;
mod hollow;
mod hung_disk;
#[cfg(test)]
mod images;
mod keys;
mod lost_files;
mod memory;
mod mistakes;
mod node_clocks;
mod node_site;
#[cfg(test)]
mod notifications;
mod operations;
mod program;
mod quorum;
#[cfg(test)]
mod rebalancing;
mod releases;
mod repair;
mod replica_agents;
mod replica_faults;
mod replica_placement;
mod replicated_volumes;
mod setup;
mod side_by_side;
mod startup;
mod status;
mod up;
#[cfg(test)]
mod workstation;
