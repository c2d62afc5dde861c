//! Query parameters of requests that masters forward from clients, by the API's names and by those of upstream's
//! kubelet.

pub(super) use base::Query;

/// Whether any of these boolean parameters is true. Masters have refused malformed ones before they forward a request.
pub(super) fn is_set(query: &Query, keys: &[&str]) -> bool {
    keys.iter().any(|key| query.flag(key) == Ok(Some(true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boolean_parameters_accept_aliases() {
        let query = Query::parse("tty=1&input=true&stdout=0&error=no&previous");
        assert!(is_set(&query, &["tty"]) && is_set(&query, &["stdin", "input"]));
        assert!(is_set(&query, &["previous"]), "as `kubectl get --raw .../log?previous` sends it");
        assert!(!is_set(&query, &["stdout", "output"]) && !is_set(&query, &["stderr", "error"]));
    }
}
