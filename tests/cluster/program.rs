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
            "::{kind} as serde_core::de::Deserialize>::deserialize::Visitor as serde_core::de::Visitor>::visit_map"
        );
        assert_eq!(symbols.lines().filter(|symbol| symbol.ends_with(&name)).count(), 1, "deserializers of {kind}");
    }
}
