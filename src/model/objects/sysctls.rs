//! Sysctls of pods: their names, which are safe, and which a pod has for itself.
//!
//! Follows upstream's `component-helpers/node/util/sysctl/namespace.go` and `kubelet/sysctl/safe_sysctls.go`.

/// Safe sysctls, which any pod may set; each with the minor version that made it safe.
pub const SAFE: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

/// Length of a name.
const NAME_MAX: usize = 253;

/// The field of a pod that, when true, makes a sysctl the node's; `None` for sysctls that always are. Accepts prefixes
/// of names.
pub fn shared_by(name: &str) -> Option<&'static str> {
    let name = name.replace('/', ".");
    let of = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    if of(&["net."]) {
        Some("hostNetwork")
    } else if name == "kernel.sem" || of(&["kernel.shm", "kernel.msg", "fs.mqueue."]) {
        Some("hostIPC")
    } else {
        None
    }
}

/// What is wrong with a name, in upstream's words; nothing when it is good.
pub(crate) fn name(name: &str) -> Vec<String> {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_segment = |part: &str| {
        let bytes = part.as_bytes();
        bytes.first().is_some_and(|byte| inner(*byte))
            && bytes.last().is_some_and(|byte| inner(*byte))
            && bytes.iter().all(|byte| inner(*byte) || b"-_".contains(byte))
    };
    if name.len() <= NAME_MAX && name.split(['.', '/']).all(is_segment) {
        return Vec::new();
    }
    vec![format!(
        "must have at most {NAME_MAX} characters and match regex \
         ([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
    )]
}
