//! The Service that a user names: `NAME`, `NAME.NAMESPACE` or its full DNS name, with or without a port.

use explain::text::typo_distance;
use objects::validation::names;

/// A Service, and one of its ports if one was named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub namespace: String,
    pub name: String,
    pub port: Option<String>,
}

impl Target {
    /// Reads what a user wrote; `namespace` is meant where none is named. `None` if it cannot be a Service's name.
    pub fn read(text: &str, namespace: &str) -> Option<Self> {
        let (name, port) = text.split_once(':').map_or((text, None), |(name, port)| (name, Some(port)));
        let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
        let (name, namespace) = (labels.next()?, labels.next().unwrap_or(namespace));
        let sound = is_label(name) && is_label(namespace) && port.is_none_or(is_label);
        (sound && matches!(labels.next(), None | Some("svc"))).then(|| Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            port: port.map(str::to_owned),
        })
    }
}

/// Whether a text can be a label of a DNS name, as names of Services, namespaces and ports are.
pub fn is_label(text: &str) -> bool {
    names::dns_label(text).is_empty()
}

/// The Service that was most likely meant by a name that none has: one of that name in another namespace, or one of a
/// similar name. `all` has namespaces and names.
pub fn similar<'a>(target: &Target, all: &[(&'a str, &'a str)]) -> Option<(&'a str, &'a str)> {
    let elsewhere = all.iter().find(|(_, name)| *name == target.name);
    let near = || {
        let near =
            all.iter().filter_map(|one| Some((typo_distance(&target.name, one.1)?, one.0 != target.namespace, one)));
        near.min_by_key(|(distance, other, _)| (*distance, *other)).map(|(.., one)| one)
    };
    elsewhere.or_else(near).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_targets_are_parsed_like_dns_names() {
        let read = |text: &str| {
            let Target { namespace, name, port } = Target::read(text, "here")?;
            Some(format!("{namespace}/{name} {}", port.unwrap_or_default()))
        };
        for (text, expected) in [
            ("web", Some("here/web ")),
            ("web:80", Some("here/web 80")),
            ("web.shop:http", Some("shop/web http")),
            ("web.shop.svc", Some("shop/web ")),
            ("web.shop.svc.cluster.local.:80", Some("shop/web 80")),
            ("", None),
            ("web:", None),
            ("web.shop.example.com", None),
            ("web/../../x", None),
            ("http://web", None),
        ] {
            assert_eq!(read(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn target_with_a_leading_or_trailing_hyphen_is_rejected() {
        for text in ["-web", "web-", "web.shop-", "web:-80"] {
            assert_eq!(Target::read(text, "here"), None, "{text}");
        }
    }

    #[test]
    fn misspelled_service_gets_a_suggestion() {
        let all = [("a", "web"), ("b", "backend"), ("a", "backends"), ("b", "database")];
        for (name, expected) in [
            ("web", Some(("a", "web"))),
            ("wep", Some(("a", "web"))),
            ("bakend", Some(("b", "backend"))),
            ("backendss", Some(("a", "backends"))),
            ("queue", None),
        ] {
            let target = Target { namespace: "b".into(), name: name.into(), port: None };
            assert_eq!(similar(&target, &all), expected, "{name}");
        }
    }
}
