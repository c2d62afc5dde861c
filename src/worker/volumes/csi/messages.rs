//! The messages of drivers' services that this agent uses, with their fields' numbers: `csi.proto` of the CSI specification 1, and
//! `pluginregistration` of the kubelet.

use std::collections::HashMap;

/// A message without content.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Empty {}

/// What a plugin says of itself.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PluginInfo {
    /// `CSIPlugin` for a driver.
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The socket of its other services.
    #[prost(string, tag = "3")]
    pub endpoint: String,
    #[prost(string, repeated, tag = "4")]
    pub versions: Vec<String>,
}

/// What a plugin is told about its registration.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RegistrationStatus {
    #[prost(bool, tag = "1")]
    pub registered: bool,
    #[prost(string, tag = "2")]
    pub error: String,
}

/// The node, as a driver knows it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeInfo {
    #[prost(string, tag = "1")]
    pub node_id: String,
    /// The most volumes on the node; 0 without a limit.
    #[prost(int64, tag = "2")]
    pub volumes_max: i64,
    #[prost(message, optional, tag = "3")]
    pub topology: Option<Topology>,
}

/// Where volumes can be used, as labels of nodes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Topology {
    #[prost(map = "string, string", tag = "1")]
    pub segments: HashMap<String, String>,
}

/// What a driver can do on a node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Capabilities {
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Capability>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Capability {
    #[prost(message, optional, tag = "1")]
    pub rpc: Option<CapabilityRpc>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CapabilityRpc {
    #[prost(int32, tag = "1")]
    pub kind: i32,
}

/// The capability to stage a volume once for all pods of a node.
pub const STAGE_UNSTAGE_VOLUME: i32 = 1;
/// The capability to let a volume's file system grow.
pub const EXPAND_VOLUME: i32 = 3;
/// The capability to tell apart one writer on a node from several.
pub const SINGLE_NODE_MULTI_WRITER: i32 = 5;
/// The capability to apply a pod's `fsGroup` when a volume is mounted.
pub const VOLUME_MOUNT_GROUP: i32 = 6;

/// How a volume is used.
#[derive(Clone, PartialEq, prost::Message)]
pub struct VolumeCapability {
    /// As a block device.
    #[prost(message, optional, tag = "1")]
    pub block: Option<Empty>,
    /// As a file system.
    #[prost(message, optional, tag = "2")]
    pub mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    pub access_mode: Option<AccessMode>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct MountVolume {
    #[prost(string, tag = "1")]
    pub file_system: String,
    #[prost(string, repeated, tag = "2")]
    pub flags: Vec<String>,
    /// The pod's `fsGroup`, for drivers with [`VOLUME_MOUNT_GROUP`].
    #[prost(string, tag = "3")]
    pub group: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AccessMode {
    #[prost(int32, tag = "1")]
    pub mode: i32,
}

/// Makes a volume ready on a node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StageVolume {
    #[prost(string, tag = "1")]
    pub volume_id: String,
    #[prost(map = "string, string", tag = "2")]
    pub publish_context: HashMap<String, String>,
    #[prost(string, tag = "3")]
    pub staging_path: String,
    #[prost(message, optional, tag = "4")]
    pub capability: Option<VolumeCapability>,
    #[prost(map = "string, string", tag = "5")]
    pub secrets: HashMap<String, String>,
    #[prost(map = "string, string", tag = "6")]
    pub volume_context: HashMap<String, String>,
}

/// Undoes [`StageVolume`], or [`PublishVolume`]: both have the same fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReleaseVolume {
    #[prost(string, tag = "1")]
    pub volume_id: String,
    #[prost(string, tag = "2")]
    pub path: String,
}

/// Gives a pod a volume.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PublishVolume {
    #[prost(string, tag = "1")]
    pub volume_id: String,
    #[prost(map = "string, string", tag = "2")]
    pub publish_context: HashMap<String, String>,
    #[prost(string, tag = "3")]
    pub staging_path: String,
    #[prost(string, tag = "4")]
    pub target_path: String,
    #[prost(message, optional, tag = "5")]
    pub capability: Option<VolumeCapability>,
    #[prost(bool, tag = "6")]
    pub read_only: bool,
    #[prost(map = "string, string", tag = "7")]
    pub secrets: HashMap<String, String>,
    #[prost(map = "string, string", tag = "8")]
    pub volume_context: HashMap<String, String>,
}

/// Lets the file system of a volume grow.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExpandVolume {
    #[prost(string, tag = "1")]
    pub volume_id: String,
    #[prost(string, tag = "2")]
    pub volume_path: String,
    #[prost(message, optional, tag = "3")]
    pub range: Option<CapacityRange>,
    #[prost(string, tag = "4")]
    pub staging_path: String,
    #[prost(message, optional, tag = "5")]
    pub capability: Option<VolumeCapability>,
    #[prost(map = "string, string", tag = "6")]
    pub secrets: HashMap<String, String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CapacityRange {
    #[prost(int64, tag = "1")]
    pub required_bytes: i64,
}
