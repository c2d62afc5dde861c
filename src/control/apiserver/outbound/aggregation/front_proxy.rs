//! The headers in which aggregated API servers get the caller. They are valid only with the front proxy certificate of
//! a master.
//!
//! Upstream: `SetAuthProxyHeaders` in client-go's transport, and `ClusterAuthenticationInfo` in
//! pkg/controlplane/controller/clusterauthenticationtrust for what is published about it.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue};
use identity::{CaBundle, Caller, front_proxy};
use objects::Status;
use serde_json::json;

const USER: &str = "X-Remote-User";
const UID: &str = "X-Remote-Uid";
const GROUP: &str = "X-Remote-Group";
const EXTRA: &str = "X-Remote-Extra-";

/// The headers for a caller.
///
/// # Errors
/// 400 for a caller whose name, groups or extra values do not fit into a header.
pub fn headers(caller: &Caller) -> Result<HeaderMap, Status> {
    let invalid = || Status::bad_request("the user's name, groups or extra values are not valid in an HTTP header");
    let mut headers = HeaderMap::new();
    let mut add = |name: &str, text: &str| {
        let name = HeaderName::try_from(name).map_err(|_| invalid())?;
        headers.append(name, HeaderValue::from_bytes(text.as_bytes()).map_err(|_| invalid())?);
        Ok::<(), Status>(())
    };
    add(USER, &caller.user)?;
    caller.uid.iter().try_for_each(|uid| add(UID, uid))?;
    caller.groups.iter().try_for_each(|group| add(GROUP, group))?;
    for (key, values) in &caller.extra {
        let name = format!("{EXTRA}{}", escaped(key));
        values.iter().try_for_each(|value| add(&name, value))?;
    }
    Ok(headers)
}

/// A key, escaped for the name of a header.
fn escaped(key: &str) -> String {
    key.bytes().fold(String::new(), |mut text, byte| {
        if byte.is_ascii_alphanumeric() || b"!#$&'*+-.^_`|~".contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
        text
    })
}

/// The data of `kube-system/extension-apiserver-authentication`, by which aggregated API servers authenticate callers:
/// `clients` certifies users, and `front_proxies` certifies masters, whose headers name the caller.
pub fn authentication_config(clients: &CaBundle, front_proxies: &CaBundle) -> BTreeMap<String, String> {
    let list = |one: &str| json!([one]).to_string();
    BTreeMap::from(
        [
            ("client-ca-file", clients.pem().to_owned()),
            ("requestheader-client-ca-file", front_proxies.pem().to_owned()),
            ("requestheader-allowed-names", list(front_proxy::NAME)),
            ("requestheader-username-headers", list(USER)),
            ("requestheader-uid-headers", list(UID)),
            ("requestheader-group-headers", list(GROUP)),
            ("requestheader-extra-headers-prefix", list(EXTRA)),
        ]
        .map(|(key, value)| (key.to_owned(), value)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_headers_carry_the_complete_caller_or_are_rejected() {
        let mut caller = Caller::authenticated("jo", ["a".to_owned(), "b".to_owned()]);
        caller.uid = Some("7".into());
        caller.extra.insert("example.org/Scopes%".into(), vec!["x".into(), "y".into()]);
        let headers = headers(&caller).unwrap();
        let all = |name: &str| headers.get_all(name).iter().map(|one| one.to_str().unwrap()).collect::<Vec<_>>();
        assert_eq!((all("x-remote-user"), all("x-remote-uid")), (vec!["jo"], vec!["7"]));
        assert_eq!(all("x-remote-group"), ["a", "b", "system:authenticated"]);
        assert_eq!(all("x-remote-extra-example.org%2fscopes%25"), ["x", "y"]);
        assert_eq!(super::headers(&Caller::authenticated("a\r\nX-Remote-Group: b", [])).unwrap_err().code, 400);
    }
}
