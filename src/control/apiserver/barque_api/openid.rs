//! OpenID discovery: the issuer and the public keys with which other servers verify service account tokens.

use http::header::{CACHE_CONTROL, HeaderValue};
use identity::service_account::ISSUER;
use identity::signing::SECRET_NAME;
use identity::token;
use objects::{Key, Status};
use serde_json::json;

use crate::access::signing_keys::no_keys;
use crate::context::RequestContext;
use crate::errors;
use crate::http::reply::{self, Response};
use crate::route::OpenId;

/// Answers with one of the two documents.
///
/// # Errors
/// 503 while there are no keys.
pub async fn answer(context: &RequestContext, which: OpenId) -> Result<Response, Status> {
    let (media, body) = match which {
        OpenId::Configuration => (
            "application/json",
            json!({
                "issuer": ISSUER,
                "jwks_uri": format!("{ISSUER}/openid/v1/jwks"),
                "response_types_supported": ["id_token"],
                "subject_types_supported": ["public"],
                "id_token_signing_alg_values_supported": ["ES256"],
            }),
        ),
        OpenId::Keys => {
            let key = Key::new("secrets", token::NAMESPACE, SECRET_NAME);
            let state =
                context.api.store.fresh(context.store_deadline()).await.map_err(|error| errors::status(error, &key))?;
            let ring = context.api.authenticator.signing_keys.ring(&state).ok_or_else(no_keys)?;
            ("application/jwk-set+json", ring.key_set())
        }
    };
    let mut response = reply::of(200, media, body.to_string());
    // New keys are published hours before they are used.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    Ok(response)
}
