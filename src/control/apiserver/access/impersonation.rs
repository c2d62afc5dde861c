//! Impersonation: the `Impersonate-…` headers, and whether the caller may act as that user.
//!
//! Follows upstream's `apiserver/pkg/endpoints/filters/impersonation.go`, and refuses what upstream ignores: an empty
//! user, a user given twice. These headers are removed, and so are those of an authenticating proxy (`X-Remote-…`),
//! which no client is trusted to send.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName};
use identity::{Caller, names};
use objects::Status;
use rbac::Target;
use tokio::time::Instant;

use super::attributes::Attributes;
use super::authorization::Authorizer;
use crate::http::query;

const PREFIX: &str = "impersonate-";
const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const UID: &str = "impersonate-uid";
const EXTRA: &str = "impersonate-extra-";
const PROXY: &str = "x-remote-";

/// The group of the API in which uids and extra values may be impersonated.
const AUTHENTICATION: &str = "authentication.k8s.io";
/// Most headers of one request, each of which needs a permission.
const PARTS_MAX: usize = 256;

/// The user, groups, UID and extra values that a caller wants to act with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Impersonation {
    /// The user name; never empty.
    pub user: String,
    uid: Option<String>,
    groups: Vec<String>,
    extra: BTreeMap<String, Vec<String>>,
}

/// Removes the headers and reads them; `None` when there are none.
///
/// # Errors
/// 400 for headers that name no user, or do not read as what they are.
pub fn take(headers: &mut HeaderMap) -> Result<Option<Impersonation>, Status> {
    let ours = |name: &&HeaderName| name.as_str().starts_with(PREFIX) || name.as_str().starts_with(PROXY);
    let found: Vec<HeaderName> = headers.keys().filter(ours).cloned().collect();
    let mut wanted = Impersonation::default();
    let (mut parts, mut users) = (0, 0);
    for name in found {
        let values: Vec<_> = headers.get_all(&name).iter().cloned().collect();
        headers.remove(&name);
        if !name.as_str().starts_with(PREFIX) {
            continue;
        }
        for value in values {
            parts += 1;
            let value = std::str::from_utf8(value.as_bytes())
                .map_err(|_| Status::bad_request(format!("header {name} is not valid UTF-8")))?
                .to_owned();
            match name.as_str() {
                USER => {
                    users += 1;
                    wanted.user = value;
                }
                GROUP => wanted.groups.push(value),
                UID if wanted.uid.is_some() => return Err(twice(&name)),
                UID => wanted.uid = Some(value),
                other => {
                    let key = other.strip_prefix(EXTRA).and_then(query::decode).map(|key| key.to_lowercase());
                    let key = key.filter(|key| !key.is_empty()).ok_or_else(|| unknown(&name))?;
                    wanted.extra.entry(key).or_default().push(value);
                }
            }
        }
    }
    match (parts, users) {
        (0, _) => Ok(None),
        (PARTS_MAX.., _) => Err(Status::bad_request("too many impersonation headers")),
        (_, 1) if !wanted.user.is_empty() => Ok(Some(wanted)),
        (_, 2..) => Err(twice(&HeaderName::from_static(USER))),
        _ => Err(Status::bad_request("requested uid, groups or extra values without impersonating a user name")),
    }
}

fn twice(name: &HeaderName) -> Status {
    Status::bad_request(format!("the header {name} is given more than once"))
}

fn unknown(name: &HeaderName) -> Status {
    Status::bad_request(format!("unknown impersonation header {name}"))
}

impl Impersonation {
    /// The impersonated caller, if `caller` may act as them.
    ///
    /// # Errors
    /// 403 for the first of user, groups, extra values and UID that the caller may not impersonate.
    pub async fn authorize(
        self,
        authorizer: &Authorizer,
        deadline: Instant,
        caller: &Caller,
    ) -> Result<Caller, Status> {
        for target in self.targets() {
            let wanted = Attributes::new("impersonate", target);
            authorizer.authorize(deadline, caller, &wanted).await?;
        }
        Ok(self.into_caller())
    }

    /// What has to be allowed, each for the verb `impersonate`.
    fn targets(&self) -> Vec<Target<'_>> {
        let of = |group, resource, subresource, namespace, name| Target::Resource {
            group,
            resource,
            subresource,
            namespace,
            name,
        };
        let mut targets = vec![match account(&self.user) {
            Some((namespace, name)) => of("", "serviceaccounts", "", namespace, name),
            None => of("", "users", "", "", self.user.as_str()),
        }];
        targets.extend(self.groups.iter().map(|group| of("", "groups", "", "", group.as_str())));
        for (key, values) in &self.extra {
            targets
                .extend(values.iter().map(|value| of(AUTHENTICATION, "userextras", key.as_str(), "", value.as_str())));
        }
        targets.extend(self.uid.iter().map(|uid| of(AUTHENTICATION, "uids", "", "", uid.as_str())));
        targets
    }

    fn into_caller(self) -> Caller {
        let Self { user, uid, mut groups, extra } = self;
        if let Some((namespace, _)) = account(&user)
            && groups.is_empty()
        {
            groups = vec![names::GROUP_SERVICE_ACCOUNTS.to_owned(), names::service_accounts_of(namespace)];
        }
        let added =
            if user == names::USER_ANONYMOUS { names::GROUP_UNAUTHENTICATED } else { names::GROUP_AUTHENTICATED };
        let is_either =
            |group: &String| [names::GROUP_AUTHENTICATED, names::GROUP_UNAUTHENTICATED].contains(&group.as_str());
        if !groups.iter().any(is_either) {
            groups.push(added.to_owned());
        }
        Caller { user, uid, groups, extra }
    }
}

/// Namespace and name of the service account that a user name stands for, if it does.
fn account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = names::service_account_of_user(user)?;
    let is_name = |text: &str| objects::validation::names::dns_subdomain(text).is_empty();
    (is_name(namespace) && is_name(name)).then_some((namespace, name))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(list: &[(&'static str, &'static str)]) -> HeaderMap {
        list.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn incomplete_or_forged_impersonation_headers_are_rejected_and_stripped() {
        for list in [
            vec![(GROUP, "g")],
            vec![(UID, "1")],
            vec![("impersonate-extra-scopes", "x")],
            vec![(USER, "")],
            vec![(USER, ""), (GROUP, "system:masters")],
            vec![(USER, "a"), (USER, "b")],
            vec![(USER, "a"), (UID, "1"), (UID, "2")],
            vec![(USER, "a"), ("impersonate-extra-", "x")],
            vec![(USER, "a"), ("impersonate-extra-%ff", "x")],
            vec![(USER, "a"), ("impersonate-everything", "x")],
            vec![(USER, "a"); PARTS_MAX],
        ] {
            let mut given = headers(&[]);
            list.iter().for_each(|(name, value)| {
                given.append(*name, HeaderValue::from_static(value));
            });
            assert_eq!(take(&mut given).map_err(|status| status.code), Err(400), "{list:?}");
        }
        let mut binary = HeaderMap::new();
        binary.insert(USER, HeaderValue::from_bytes(b"\xff").unwrap());
        assert_eq!(take(&mut binary).map_err(|status| status.code), Err(400));
        let mut proxied = headers(&[("x-remote-user", "admin"), ("x-remote-group", "system:masters"), ("accept", "a")]);
        assert_eq!(take(&mut proxied), Ok(None));
        assert_eq!(proxied, headers(&[("accept", "a")]));
    }

    #[test]
    fn each_impersonated_attribute_needs_its_own_permission() {
        let mut given = headers(&[
            (USER, "system:serviceaccount:n:a"),
            (GROUP, "g"),
            (UID, "1"),
            ("impersonate-extra-example.org%2fscope", "view"),
            ("accept", "a"),
        ]);
        let wanted = take(&mut given).unwrap().unwrap();
        assert_eq!(given, headers(&[("accept", "a")]));
        let shown: Vec<String> = wanted.targets().iter().map(|target| format!("{target:?}")).collect();
        let resource = |group: &str, resource: &str, subresource: &str, namespace: &str, name: &str| {
            format!("{:?}", Target::Resource { group, resource, subresource, namespace, name })
        };
        assert_eq!(
            shown,
            [
                resource("", "serviceaccounts", "", "n", "a"),
                resource("", "groups", "", "", "g"),
                resource(AUTHENTICATION, "userextras", "example.org/scope", "", "view"),
                resource(AUTHENTICATION, "uids", "", "", "1"),
            ]
        );
        let caller = wanted.into_caller();
        assert_eq!(caller.groups, ["g", "system:authenticated"]);
        assert_eq!(caller.extra["example.org/scope"], ["view"]);
        assert_eq!(caller.uid.as_deref(), Some("1"));
    }

    #[test]
    fn impersonated_users_get_the_implicit_authentication_groups() {
        for (list, groups) in [
            (vec![(USER, "u")], vec!["system:authenticated"]),
            (vec![(USER, "u"), (GROUP, "system:authenticated")], vec!["system:authenticated"]),
            (vec![(USER, "u"), (GROUP, "system:unauthenticated")], vec!["system:unauthenticated"]),
            (vec![(USER, "system:anonymous")], vec!["system:unauthenticated"]),
            (
                vec![(USER, "system:serviceaccount:n:a")],
                vec!["system:serviceaccounts", "system:serviceaccounts:n", "system:authenticated"],
            ),
            // No service account has such a name: it is a user, and takes the permission for one.
            (vec![(USER, "system:serviceaccount:n:a:b")], vec!["system:authenticated"]),
            (vec![(USER, "system:serviceaccount:N:")], vec!["system:authenticated"]),
        ] {
            let wanted = take(&mut headers(&list)).unwrap().unwrap();
            assert_eq!(wanted.into_caller().groups, groups, "{list:?}");
        }
    }
}
