//! The role bindings that `barque user` manages.
//!
//! A user's role is bound under the name `barque:user:NAME`, by a ClusterRoleBinding or by one RoleBinding in each namespace.
//! The *status binding*, `barque:user:NAME:status`, lets the user read the masters' status. Bindings with other names are
//! reported, but never changed.

use std::fmt;

use client::{Client, PatchKind};
use explain::text::printable;
use jiff::Timestamp;
use k8s_openapi::api::rbac::v1::{RoleRef, Subject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Error;

const API: &str = "/apis/rbac.authorization.k8s.io/v1";
const API_VERSION: &str = "rbac.authorization.k8s.io/v1";
const GROUP: &str = "rbac.authorization.k8s.io";
/// The ClusterRole of the status binding. With it, `barque gateway`, a proxy on the user's machine, can follow the list
/// of masters.
const STATUS_ROLE: &str = "barque:status-reader";

/// A ClusterRole, and where it applies.
pub struct Grant {
    pub role: String,
    /// Empty for the whole cluster.
    pub namespaces: Vec<String>,
}

impl Grant {
    /// The flags of `barque user add` that give this grant.
    pub fn flags(&self) -> String {
        match self.namespaces.as_slice() {
            [] => format!("--role {}", printable(&self.role)),
            namespaces => format!("--role {} --namespace {}", printable(&self.role), namespaces.join(",")),
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespaces.as_slice() {
            [] => write!(formatter, "{} in the whole cluster", printable(&self.role)),
            namespaces => write!(formatter, "{} in namespace {}", printable(&self.role), namespaces.join(", ")),
        }
    }
}

/// A RoleBinding or, without a namespace, a ClusterRoleBinding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Binding {
    pub namespace: Option<String>,
    pub name: String,
    pub role: String,
}

impl Binding {
    pub fn kind(&self) -> &'static str {
        if self.namespace.is_some() { "RoleBinding" } else { "ClusterRoleBinding" }
    }

    fn collection_path(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("{API}/namespaces/{namespace}/rolebindings"),
            None => format!("{API}/clusterrolebindings"),
        }
    }

    fn path(&self) -> String {
        format!("{}/{}", self.collection_path(), self.name)
    }

    fn grant(&self) -> Grant {
        Grant { role: self.role.clone(), namespaces: Vec::from_iter(self.namespace.clone()) }
    }
}

fn role_binding_name(user: &str) -> String {
    format!("barque:user:{user}")
}

fn status_binding(user: &str) -> Binding {
    Binding { namespace: None, name: format!("barque:user:{user}:status"), role: STATUS_ROLE.into() }
}

/// The fields that RoleBindings and ClusterRoleBindings have in common. `views` is Barque's decoder for API objects.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BindingView {
    #[serde(deserialize_with = "views::field")]
    metadata: ObjectMeta,
    #[serde(deserialize_with = "views::field")]
    role_ref: RoleRef,
    #[serde(default, deserialize_with = "views::field")]
    subjects: Option<Vec<Subject>>,
}

impl views::View for BindingView {}

impl BindingView {
    fn has_user(&self, user: &str) -> bool {
        self.subjects.iter().flatten().any(|subject| subject.kind == "User" && subject.name == user)
    }
}

/// All bindings that have one user as a subject.
#[derive(Default)]
pub struct UserBindings {
    /// The bindings of the user's role.
    role: Vec<Binding>,
    status: Option<Binding>,
    /// The bindings that `barque user` does not manage.
    others: Vec<Binding>,
    /// When the user was added: the status binding's time of creation. The bindings of the role would not tell, because
    /// a change of role, or the restore of a namespace, creates them again.
    pub added_at: Option<Timestamp>,
}

impl UserBindings {
    pub async fn read(client: &Client, user: &str) -> Result<Self, Error> {
        let mut found = Self::default();
        for resource in ["clusterrolebindings", "rolebindings"] {
            let list = client.list(&format!("{API}/{resource}")).await?;
            let items: Vec<BindingView> = views::items(&list)
                .map_err(|error| client::Error::Answer { what: resource.to_owned(), reason: error.to_string() })?;
            for item in items.into_iter().filter(|item| item.has_user(user)) {
                found.insert(user, item);
            }
        }
        Ok(found)
    }

    fn insert(&mut self, user: &str, BindingView { metadata, role_ref, .. }: BindingView) {
        let name = metadata.name.unwrap_or_default();
        let binding = Binding { namespace: metadata.namespace, name, role: role_ref.name };
        if binding.name == role_binding_name(user) {
            self.role.push(binding);
        } else if binding.namespace.is_none() && binding.name == status_binding(user).name {
            self.added_at = metadata.creation_timestamp.map(|time| time.0);
            self.status = Some(binding);
        } else {
            self.others.push(binding);
        }
    }

    /// The role that `barque user add` has given the user, if it has.
    pub fn grant(&self) -> Option<Grant> {
        let role = self.role.first()?.role.clone();
        Some(Grant { role, namespaces: self.role.iter().filter_map(|binding| binding.namespace.clone()).collect() })
    }

    fn managed(&self) -> impl Iterator<Item = &Binding> {
        self.role.iter().chain(&self.status)
    }
}

/// The result of [`replace`] or [`remove`].
#[derive(Default)]
pub struct Changes {
    pub deleted: Vec<Binding>,
    /// The user's bindings that `barque user` does not manage.
    pub others: Vec<Binding>,
}

impl Changes {
    /// One line for each role that the user has lost.
    pub fn removed_roles(&self, user: &str) -> String {
        let roles = self.deleted.iter().filter(|binding| binding.role != STATUS_ROLE);
        roles.map(|binding| format!("Removed the role {} from user {}.\n", binding.grant(), printable(user))).collect()
    }

    /// One warning for each role that the user has by another binding.
    pub fn other_roles(&self, user: &str) -> String {
        let mut text = String::new();
        for binding in &self.others {
            let name = printable(&binding.name);
            text +=
                &format!("Warning: {} {name} also gives user {user} the role {}.\n", binding.kind(), binding.grant());
        }
        text
    }
}

/// Fails unless the grant's role and namespaces exist.
pub async fn check_exists(client: &Client, grant: &Grant) -> Result<(), Error> {
    if !exists(client, &format!("{API}/clusterroles"), &grant.role).await? {
        return Err(Error::Usage(format!(
            "there is no ClusterRole {:?}: choose view, edit, admin, cluster-admin, or one of `kubectl get clusterroles`",
            grant.role
        )));
    }
    for namespace in &grant.namespaces {
        if !exists(client, "/api/v1/namespaces", namespace).await? {
            return Err(Error::Usage(format!("there is no namespace {namespace:?}: create it first")));
        }
    }
    Ok(())
}

async fn exists(client: &Client, collection: &str, name: &str) -> Result<bool, client::Error> {
    // Other characters could change the meaning of the URL.
    let is_valid_name = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    if !is_valid_name {
        return Ok(false);
    }
    match client.get(&format!("{collection}/{name}")).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Gives the user the grant, in place of any earlier one.
pub async fn replace(client: &Client, user: &str, grant: &Grant) -> Result<Changes, Error> {
    let current = UserBindings::read(client, user).await?;
    let wanted = bindings_for(user, grant);

    // Deletions come first: an interrupted run then leaves too few permissions, never too many.
    let deleted: Vec<Binding> = current.managed().filter(|binding| !wanted.contains(binding)).cloned().collect();
    for binding in &deleted {
        delete(client, binding).await?;
    }

    create_status_role(client).await?;
    for binding in &wanted {
        if !current.managed().any(|existing| existing == binding) {
            create(client, user, binding).await?;
        }
    }
    Ok(Changes { deleted, others: current.others })
}

/// Deletes the user's managed bindings.
pub async fn remove(client: &Client, user: &str) -> Result<Changes, Error> {
    let current = UserBindings::read(client, user).await?;
    let deleted: Vec<Binding> = current.managed().cloned().collect();
    for binding in &deleted {
        delete(client, binding).await?;
    }
    Ok(Changes { deleted, others: current.others })
}

/// Deletes the status binding, so that the next [`replace`] sets a new [`UserBindings::added_at`].
pub async fn reset_added_at(client: &Client, user: &str) -> Result<(), client::Error> {
    delete(client, &status_binding(user)).await
}

fn bindings_for(user: &str, grant: &Grant) -> Vec<Binding> {
    let role_binding = |namespace| Binding { namespace, name: role_binding_name(user), role: grant.role.clone() };
    let mut bindings = match grant.namespaces.as_slice() {
        [] => vec![role_binding(None)],
        namespaces => namespaces.iter().map(|namespace| role_binding(Some(namespace.clone()))).collect(),
    };
    bindings.push(status_binding(user));
    bindings
}

async fn create_status_role(client: &Client) -> Result<(), client::Error> {
    let role = json!({
        "apiVersion": API_VERSION, "kind": "ClusterRole", "metadata": {"name": STATUS_ROLE},
        "rules": [{"nonResourceURLs": ["/barque/v1/status"], "verbs": ["get"]}],
    });
    match client.create(&format!("{API}/clusterroles"), &role).await {
        Err(error) if !error.is_already_exists() => Err(error),
        _ => Ok(()),
    }
}

async fn create(client: &Client, user: &str, binding: &Binding) -> Result<(), client::Error> {
    let object = json!({
        "apiVersion": API_VERSION, "kind": binding.kind(), "metadata": {"name": binding.name},
        "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": binding.role},
        "subjects": [{"apiGroup": GROUP, "kind": "User", "name": user}],
    });
    match client.create(&binding.collection_path(), &object).await {
        Ok(_) => Ok(()),
        // The binding exists: somebody has taken the user out of its subjects, or an earlier attempt has created it.
        // The patch makes the user its subject in both cases.
        Err(error) if error.is_already_exists() => {
            client.patch(&binding.path(), PatchKind::Merge, &object).await.map(drop)
        }
        Err(error) => Err(error),
    }
}

async fn delete(client: &Client, binding: &Binding) -> Result<(), client::Error> {
    match client.delete(&binding.path(), None).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}
