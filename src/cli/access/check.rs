//! `barque auth check`.

use std::io::IsTerminal;
use std::path::Path;

use explain::text::printable;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::request;
use crate::Error;
use crate::flags::AdministratorOptions;

#[derive(Deserialize)]
struct TokenReview {
    status: Verdict,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Verdict {
    authenticated: bool,
    user: User,
    error: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct User {
    username: Option<String>,
    uid: Option<String>,
    groups: Option<Vec<String>>,
    extra: Option<std::collections::BTreeMap<String, Vec<String>>>,
}

/// Reviews the token on standard input.
pub async fn run(options: &AdministratorOptions) -> Result<(), Error> {
    let text = if std::io::stdin().is_terminal() { String::new() } else { request::read_text(Path::new("-"))? };
    let token: String = text.split_whitespace().skip_while(|word| word.eq_ignore_ascii_case("bearer")).collect();
    if token.is_empty() {
        return Err(Error::Usage("pass the token on standard input: barque auth check < FILE".into()));
    }
    let (client, review) = (request::connect(options)?, json!({"spec": {"token": token}}));
    let TokenReview { status } = request::post(&client, "/apis/authentication.k8s.io/v1/tokenreviews", &review).await?;
    let User { username, uid, groups, extra } = status.user.clone();
    let extra = extra.into_iter().flatten().map(|(key, values)| ("Extra", Some(format!("{key}={}", values.join(",")))));
    let fields =
        [("User", username), ("UID", uid), ("Groups", groups.map(|all| all.join(", ")))].into_iter().chain(extra);
    let text: String = fields.filter_map(|(name, value)| Some(format!("{name:<8}{}\n", printable(&value?)))).collect();
    request::show(options, &status, &text);
    status.error.map_or(Ok(()), |reason| Err(Error::Access(printable(&reason))))
}
