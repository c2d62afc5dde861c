//! Carries out a machine's orders in rolling reboots and upgrades. It runs in the machine's master, or else in its agent.
