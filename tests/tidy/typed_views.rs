//! Kubernetes types are decoded only in the crate `views`.

use crate::{all_sources, read, shown};

/// Types that are one string or number in JSON. Their deserializers are small.
const SCALARS: [&str; 4] = ["IntOrString", "MicroTime", "Quantity", "Time"];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty())
}

/// The names by which a file refers to `k8s-openapi` and to its modules and types, other than [`SCALARS`].
fn kubernetes_names(code: &str) -> Vec<&str> {
    let imports = code.split("use k8s_openapi::").skip(1).filter_map(|rest| rest.split_once(';'));
    let items = imports.flat_map(|(import, _)| import.split(','));
    let items = items.filter(|item| !words(item).any(|word| SCALARS.contains(&word)));
    items.filter_map(|item| words(item).last()).chain(["k8s_openapi"]).collect()
}

/// The fields with a Kubernetes type and without `views::field`, in types that derive `Deserialize`.
fn directly_decoded_fields(code: &str) -> Vec<&str> {
    let names = kubernetes_names(code);
    let mut lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let mut found = Vec::new();
    while lines.any(|line| line.starts_with("#[derive(") && line.contains("Deserialize")) {
        let (mut depth, mut uses_views) = (0, false);
        for line in lines.by_ref() {
            if line.starts_with("#[") {
                uses_views |= line.contains("\"views::field\"");
                continue;
            }
            let field_type = line.split_once([':', '(']).map_or("", |(_, rest)| rest);
            if !uses_views && words(field_type).any(|word| names.contains(&word)) {
                found.push(line);
            }
            uses_views = false;
            depth += line.matches('{').count();
            depth -= line.matches('}').count();
            if depth == 0 {
                break;
            }
        }
    }
    found
}

/// The lines that name a Kubernetes type and call a decoder of `serde_json`, outside of tests. A type that is
/// inferred from another line is not found.
fn directly_decoded_values(code: &str) -> Vec<&str> {
    let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or(code);
    let names = kubernetes_names(code);
    let is_type = |word: &str| names.contains(&word) && word.starts_with(char::is_uppercase);
    code.lines().filter(|line| line.contains("serde_json::from_") && words(line).any(is_type)).map(str::trim).collect()
}

/// What `find` finds in the product's code outside `views`.
fn found_outside_views(find: fn(&str) -> Vec<&str>) -> Vec<String> {
    let is_checked =
        |name: &String| name.starts_with("src/") && !name.starts_with("src/model/views/") && !name.contains("tests");
    let mut found = Vec::new();
    for name in all_sources().iter().map(|path| shown(path)).filter(is_checked) {
        found.extend(find(&read(&name)).iter().map(|line| format!("{name}: {line}")));
    }
    found
}

#[test]
fn fields_of_kubernetes_types_are_decoded_by_views() {
    let found = found_outside_views(directly_decoded_fields);
    assert!(found.is_empty(), "add #[serde(deserialize_with = \"views::field\")]: {found:#?}");
}

#[test]
fn values_of_kubernetes_types_are_decoded_by_views() {
    let found = found_outside_views(directly_decoded_values);
    assert!(found.is_empty(), "call views::from_bytes or views::from_value: {found:#?}");
}

#[test]
fn directly_decoded_values_are_recognized() {
    let lines = ["let pod: Pod = serde_json::from_value(value)?;", "serde_json::from_slice::<Pod>(bytes)"];
    let others = "let pod: Pod = views::from_value(value)?;\nlet own: Own = serde_json::from_slice(bytes)?;";
    let code = format!("use k8s_openapi::api::core::v1::Pod;\n{}\n{others}", lines.join("\n"));
    assert_eq!(directly_decoded_values(&code), lines);
}

#[test]
fn directly_decoded_fields_are_recognized() {
    let code = r#"
use k8s_openapi::api::core::v1::{self as api, Pod, Taint};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Sample {
    #[serde(deserialize_with = "views::field")]
    /// Through views: a Pod.
    pod: Pod,
    taints: Option<Vec<Taint>>,
    api: Text,
    node: api::Node,
}

#[derive(Deserialize)]
struct Wrapper(k8s_openapi::api::core::v1::Secret);

#[derive(Serialize)]
struct Written {
    pod: Pod,
}"#;
    let wrapper = "struct Wrapper(k8s_openapi::api::core::v1::Secret);";
    assert_eq!(directly_decoded_fields(code), ["taints: Option<Vec<Taint>>,", "node: api::Node,", wrapper]);
}
