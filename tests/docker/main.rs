//! Pods in real containers: their lifecycle, volumes and network, and the tutorial.

mod containers;
mod docs;
mod kubelet;
mod network;
mod story;
