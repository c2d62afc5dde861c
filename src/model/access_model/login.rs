//! The messages of a login through an OIDC provider, shared by `barque login`, the dashboard and the API server.
//!
//! 1. The client fetches the [`Provider`] from a master, and creates a [`Verifier`].
//! 2. The person logs in at the provider, which redirects the browser to the client with an authorization code.
//! 3. The client sends the code to a master as a [`Grant`].
//! 4. The master redeems the code at the provider, and answers with an [`Outcome`] that holds a session token.
//!
//! Because the master redeems the code, clients need neither the provider's CA nor a client secret, and an ID token
//! from elsewhere cannot be turned into a session. Types that hold secrets do not implement `Debug`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::record::digest;

/// The login endpoint, which needs no credential. GET returns the [`Provider`]. POST takes a [`Grant`] and returns an
/// [`Outcome`].
pub const LOGIN: &str = "/barque/v1/login";
/// GET returns the caller's [`Profile`]. DELETE ends the caller's session.
pub const SESSION: &str = "/barque/v1/session";
/// The ports on which `barque login` listens for the redirect. They are the same as kubelogin's.
pub const LOOPBACK_PORTS: [u16; 2] = [8000, 18000];

/// The `reason` in the Status of a refused login that may succeed if it is repeated with [`Prompt::Reauthenticate`].
pub const REAUTHENTICATION_REQUIRED: &str = "ReauthenticationRequired";

/// Google's issuer URL. Google lacks `prompt=login`, and sends `auth_time` only if that claim is requested.
const GOOGLE: &str = "https://accounts.google.com";
/// The value of the parameter `max_age`, which obliges providers to send the claim `auth_time`. The value is not 0,
/// because some providers would then refuse even the authentication that has just happened.
const MAX_AGE_SECONDS: &str = "300";

/// Returns the redirect URI of `barque login` for one of the [`LOOPBACK_PORTS`].
pub fn loopback_uri(port: u16) -> String {
    format!("http://localhost:{port}/callback")
}

/// The facts about the identity provider that a client needs to start a login.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Provider {
    /// The issuer URL.
    pub issuer: String,
    /// The URL of the authorization endpoint.
    pub endpoint: String,
    /// The cluster's OAuth client ID.
    pub client_id: String,
    /// The scopes, separated by spaces.
    pub scope: String,
    /// The hash of the cluster's CA. `barque login` without `--ca-hash` asks the person to confirm it.
    pub ca_hash: String,
    /// Whether the provider announces `prompt=select_account`.
    #[serde(default)]
    pub can_select_account: bool,
}

/// The question that the provider should ask a person who is already logged in there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prompt {
    /// No question.
    Default,
    /// Ask which account to use.
    ChooseAccount,
    /// Ask for the password, or another proof of identity.
    Reauthenticate,
}

impl Prompt {
    /// Returns the query parameters that request this prompt from the provider.
    fn parameters(self, provider: &Provider) -> &'static [(&'static str, &'static str)] {
        let is_google = provider.issuer == GOOGLE;
        match self {
            Self::Default => &[],
            Self::ChooseAccount if is_google || provider.can_select_account => &[("prompt", "select_account")],
            Self::ChooseAccount => &[("prompt", "login")],
            Self::Reauthenticate if is_google => &[("claims", r#"{"id_token":{"auth_time":{"essential":true}}}"#)],
            Self::Reauthenticate => &[("prompt", "login"), ("max_age", MAX_AGE_SECONDS)],
        }
    }
}

/// The secret of one login attempt: a PKCE code verifier (RFC 7636). The attempt's `state` and `nonce` are derived from
/// it too, so the client has nothing else to remember.
#[derive(Clone, Serialize, Deserialize)]
pub struct Verifier(pub String);

impl Verifier {
    pub fn new(random: [u8; 32]) -> Self {
        Self(URL_SAFE_NO_PAD.encode(random))
    }

    /// Returns the PKCE code challenge, by the method S256.
    pub fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(Sha256::digest(&self.0))
    }

    /// Returns the OAuth `state`, which the provider must send back with the code.
    pub fn state(&self) -> String {
        // `digest` is a shortened SHA-256, so the result does not reveal the verifier.
        digest(&format!("state {}", self.0))
    }

    /// Returns the `nonce` that the ID token must contain. It binds the code to this attempt even if the provider
    /// ignores PKCE.
    pub fn nonce(&self) -> String {
        digest(&format!("nonce {}", self.0))
    }

    /// Returns the URL of the provider's page at which the person logs in.
    pub fn authorization_url(&self, provider: &Provider, redirect_uri: &str, prompt: Prompt) -> String {
        let mut query = form(&[
            ("response_type", "code"),
            ("client_id", &provider.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &provider.scope),
            ("state", &self.state()),
            ("nonce", &self.nonce()),
            ("code_challenge", &self.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        if prompt != Prompt::Default {
            query = format!("{query}&{}", form(prompt.parameters(provider)));
        }
        let separator = if provider.endpoint.contains('?') { '&' } else { '?' };
        format!("{}{separator}{query}", provider.endpoint)
    }

    /// Reads the query of the provider's redirect.
    ///
    /// Returns `None` if its `state` is not that of this attempt. Otherwise returns the grant, or a message with the
    /// provider's error.
    pub fn grant(&self, query: &str, redirect_uri: &str) -> Option<Result<Grant, String>> {
        let state = query_parameter(query, "state")?;
        if state != self.state() {
            return None;
        }

        let Some(code) = query_parameter(query, "code") else {
            let error = query_parameter(query, "error").unwrap_or_default();
            let description = query_parameter(query, "error_description").unwrap_or_default();
            let message = format!("the provider has refused the login: {error} {description}");
            return Some(Err(message.trim_end().to_owned()));
        };
        Some(Ok(Grant::Code { code, verifier: self.clone(), redirect_uri: redirect_uri.to_owned() }))
    }
}

/// Returns the decoded value of the first parameter with this name.
fn query_parameter(query: &str, name: &str) -> Option<String> {
    let (_, value) = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name)?;
    Some(value.into_owned())
}

/// Encodes fields as `application/x-www-form-urlencoded`, with `%20` for spaces.
pub fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish().replace('+', "%20")
}

/// The body of a POST to [`LOGIN`].
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Grant {
    /// Redeems an authorization code.
    Code {
        code: String,
        verifier: Verifier,
        /// The redirect URI to which the provider sent the code.
        redirect_uri: String,
    },
    /// Starts the device flow (RFC 8628) by asking for a device code.
    NewDevice(Verifier),
    /// Polls with a device code, which is the `String`. The verifier is included because Keycloak can require PKCE in
    /// this flow too.
    Device(String, Verifier),
}

/// The answer to a [`Grant`].
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The login is complete, and a session has begun.
    Session { token: String, expires: Timestamp },
    /// The device flow has started.
    Device(Device),
    /// The person has not approved the device code yet.
    Pending,
    /// The code is not approved yet, and the client must poll less often.
    SlowDown,
}

/// A device authorization response (RFC 8628).
#[derive(Clone, Serialize, Deserialize)]
pub struct Device {
    /// The secret code with which the client polls.
    pub device_code: String,
    /// The code that the person enters at the provider.
    pub user_code: String,
    /// The page on which to enter the code. Google calls this field `verification_url`.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// The URL of that page with the code filled in.
    pub verification_uri_complete: Option<String>,
    /// Seconds between two polls.
    pub interval: Option<u64>,
}

/// The facts about a cluster that a client needs to write a kubeconfig.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterInfo {
    pub id: String,
    /// The URLs of the API: by its DNS names, by the floating IP address that the leader answers for if there is one,
    /// and by the address of each master.
    pub servers: Vec<String>,
    /// The CAs of the masters, as PEM.
    pub authority: String,
    /// The hash of the CA that the masters present, for `barque login --ca-hash`.
    pub ca_hash: String,
}

/// The caller's identity and roles, and the cluster's addresses.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Profile {
    pub user: String,
    /// The groups, without `system:authenticated`.
    pub groups: Vec<String>,
    /// The user's roles, each as `ROLE` or `ROLE in NAMESPACE`.
    pub roles: Vec<String>,
    pub cluster: ClusterInfo,
    /// The [warnings](crate::Session::warnings) of the caller's session.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Profile {
    /// Returns a default namespace for the user's kubeconfig: the alphabetically first one in which they have a role.
    /// Returns `None` if they have a cluster-wide role, or no role.
    pub fn namespace(&self) -> Option<&str> {
        let mut namespaces = Vec::new();
        for role in &self.roles {
            // A cluster-wide role names no namespace, so the `?` returns `None` for it.
            let (_, namespace) = role.rsplit_once(" in ")?;
            namespaces.push(namespace);
        }
        namespaces.into_iter().min()
    }

    /// Returns the shell command with which an administrator gives this user the role `view`.
    pub fn binding_command(&self) -> String {
        // Six digits of a hash give each user's binding a name of its own.
        let name_suffix = &digest(&self.user)[..6];
        let user = messages::shell::single_quoted(&self.user);
        format!("kubectl create clusterrolebinding view-{name_suffix} --clusterrole view --user={user}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_counts_only_with_the_state_of_its_attempt() {
        let verifier = Verifier::new([1; 32]);
        let other = Verifier::new([2; 32]);
        for foreign in ["code=c".to_owned(), "code=c&state=".to_owned(), format!("code=c&state={}", other.state())] {
            assert!(verifier.grant(&foreign, "u").is_none(), "{foreign}");
        }
        let granted = verifier.grant(&format!("state={}&code=a%2Fb", verifier.state()), "u");
        assert!(matches!(granted, Some(Ok(Grant::Code { code, .. })) if code == "a/b"));
        let refused =
            verifier.grant(&format!("state={}&error=access_denied&error_description=no+seat", verifier.state()), "u");
        assert!(matches!(refused, Some(Err(reason)) if reason.ends_with("access_denied no seat")));
    }

    #[test]
    fn prompt_is_one_that_the_provider_knows() {
        for (issuer, can_select_account, prompt, end) in [
            ("https://a.test", true, Prompt::Default, "=S256"),
            ("https://a.test", true, Prompt::ChooseAccount, "=S256&prompt=select_account"),
            ("https://a.test", false, Prompt::ChooseAccount, "=S256&prompt=login"),
            ("https://a.test", true, Prompt::Reauthenticate, "=S256&prompt=login&max_age=300"),
            (GOOGLE, false, Prompt::ChooseAccount, "=S256&prompt=select_account"),
            (GOOGLE, false, Prompt::Reauthenticate, "auth_time%22%3A%7B%22essential%22%3Atrue%7D%7D%7D"),
        ] {
            let provider = serde_json::json!({"issuer": issuer, "canSelectAccount": can_select_account,
                "endpoint": "https://a.test/auth", "clientId": "c", "scope": "openid", "caHash": ""});
            let url = Verifier::new([1; 32]).authorization_url(&serde_json::from_value(provider).unwrap(), "u", prompt);
            assert!(url.ends_with(end), "{url}");
        }
    }

    #[test]
    fn profile_quotes_the_user_for_a_shell_and_prefers_a_namespace_with_rights() {
        let roles = vec!["edit in shop".to_owned(), "view in blog".to_owned()];
        let mut profile = Profile { user: "a'; id #".into(), roles, ..Profile::default() };
        assert!(profile.binding_command().ends_with(r#"--user='a'"'"'; id #'"#));
        assert_eq!(profile.namespace(), Some("blog"));
        profile.roles.push("view".into());
        assert_eq!(profile.namespace(), None);
    }
}
