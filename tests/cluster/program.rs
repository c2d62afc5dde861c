//! What the `barque` binary contains.

use std::process::Command;

/// A second copy means that a crate decodes a Kubernetes type from another source than `views` does, such as a `Value`.
///
/// Decoding from a byte slice outside `views` does not show here: below `opt-level = 2`, crates share their instances of
/// generic functions. `tests/tidy` finds fields without `views::field` in the source.
#[test]
fn deserializers_of_kubernetes_types_are_compiled_once() {
    let symbols = harness::fixture::run(Command::new("nm").args(["--demangle", env!("CARGO_BIN_EXE_barque")])).unwrap();
    for kind in ["ObjectMeta", "PodSpec", "PodStatus", "NodeStatus", "ServiceSpec", "PersistentVolumeSpec"] {
        let name = format!(
            "::{kind} as serde_core::de::Deserialize>::deserialize::Visitor as serde_core::de::Visitor>::visit_map::<"
        );
        // Other symbols can name the function as a generic argument, or as the parent of a closure.
        let is_copy =
            |symbol: &&str| symbol.contains(" <<k8s_openapi") && symbol.contains(&name) && symbol.ends_with('>');
        assert_eq!(symbols.lines().filter(is_copy).count(), 1, "deserializers of {kind}");
    }
}
