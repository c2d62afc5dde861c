//! The masters' part of rolling reboots and upgrades: starts an operation, and advances it on the leader.
