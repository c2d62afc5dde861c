//! Fuzz targets for OIDC: ID tokens, signed claims, key sets, discovery documents and AuthenticationConfigurations.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oidc::{Configuration, Discovery, KeySet, Token};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::json;

const ISSUER: &str = "https://a.test";

pub const TOKEN: &[&[u8]] = &[
    b"eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJodHRwczovL2EudGVzdCJ9.AAAA",
    b"eyJhbGciOiJSUzI1NiIsImtpZCI6ImEifQ.eyJpc3MiOiJodHRwczovL2EudGVzdCJ9.AAAA",
];

pub const CLAIMS: &[&[u8]] = &[
    br#"{"iss":"https://a.test","aud":["a"],"exp":9,"nbf":"1","sub":"system-a","hd":"a","a.b":["barque"],"jti":"1"}"#,
    br#"{"iss":"https://a.test","aud":"a","exp":1e9,"_claim_names":{"g":"s"},"_claim_sources":{"s":{"endpoint":"e"}}}"#,
];

pub const KEY_SET: &[&[u8]] = &[br#"{"keys":[{"kty":"EC","crv":"P-256","kid":"a","use":"sig","x":"AQAB","y":"AAEC"},
{"kty":"RSA","kid":"a","n":"AQAB","e":"AQAB"}]}"#];

pub const DISCOVERY: &[&[u8]] = &[br#"{"issuer":"https://a.test","jwks_uri":"https://a.test/keys",
"token_endpoint":"https://a.test/token?a=b","scopes_supported":["openid"]}"#];

pub const CONFIGURATION: &[&[u8]] =
    &[br#"{"apiVersion":"apiserver.config.k8s.io/v1","kind":"AuthenticationConfiguration",
"jwt":[{"issuer":{"url":"https://a.test","audiences":["a"]},
"claimMappings":{"username":{"claim":"sub","prefix":""},"groups":{"expression":"claims.a__dot__b"},
"extra":[{"key":"a.test/b","valueExpression":"claims.?b.orValue(r'c')"}]},
"claimValidationRules":[{"claim":"hd","requiredValue":"a"},{"expression":"claims.exp > 1.0","message":"m"}],
"userValidationRules":[{"expression":"user.groups.all(g, g != 'x')"}]}]}"#];

struct Provider {
    configuration: Configuration,
    key: EcdsaKeyPair,
    keys: KeySet,
}

static PROVIDER: LazyLock<Provider> = LazyLock::new(|| {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a new key");
    let key = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).expect("a valid key");
    let [x, y] = [1..33, 33..65].map(|range| URL_SAFE_NO_PAD.encode(&key.public_key().as_ref()[range]));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}).to_string();
    let document = serde_json::from_slice(CONFIGURATION[0]).expect("JSON");
    let configuration = Configuration::parse(&document).expect("a valid configuration");
    Provider { configuration, key, keys: KeySet::parse(keys.as_bytes()).expect("a valid key set") }
});

/// A token that the provider did not sign is refused before its claims are used.
pub fn token(data: &[u8]) {
    assert_forgery_is_refused(data, &PROVIDER.keys);
}

/// No signed payload yields a reserved name.
pub fn claims(data: &[u8]) {
    assert_names_are_allowed(&PROVIDER.configuration, data);
}

/// No key verifies a signature of zeros.
pub fn key_set(data: &[u8]) {
    let Ok(keys) = KeySet::parse(data) else { return };
    TOKEN.iter().for_each(|token| assert_forgery_is_refused(token, &keys));
}

/// An accepted document has its keys behind HTTPS, and survives a round trip.
pub fn discovery(data: &[u8]) {
    let Ok(document) = Discovery::parse(data, ISSUER) else { return };
    assert!(document.jwks_uri.starts_with("https://"));
    assert_eq!(Discovery::parse(&serde_json::to_vec(&document).expect("JSON"), ISSUER), Ok(document));
}

/// No configuration yields a reserved name.
pub fn configuration(data: &[u8]) {
    let Ok(document) = serde_json::from_slice(data) else { return };
    let Ok(configuration) = Configuration::parse(&document) else { return };
    assert_names_are_allowed(&configuration, CLAIMS[0]);
}

fn assert_forgery_is_refused(data: &[u8], keys: &KeySet) {
    let Ok(token) = Token::decode(&String::from_utf8_lossy(data)) else { return };
    let refusal = PROVIDER.configuration.issuers()[0].verify(&token, keys, 0).expect_err("a forged token");
    assert!(!refusal.is_after_signature() && !refusal.to_string().contains(char::is_control), "{refusal:?}");
}

fn assert_names_are_allowed(configuration: &Configuration, payload: &[u8]) {
    let signed = [br#"{"alg":"ES256"}"#, payload].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = PROVIDER.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("a signature");
    let Ok(token) = Token::decode(&format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))) else { return };
    let Some(issuer) = configuration.issuer(token.issuer()) else { return };
    match issuer.verify(&token, &PROVIDER.keys, 0) {
        Ok(identity) => {
            for name in identity.groups.iter().chain([&identity.user]) {
                assert!(!name.starts_with("system:") && !name.starts_with("barque:"), "{name:?}");
                assert!(!name.contains(char::is_control), "{name:?}");
            }
        }
        Err(refusal) => assert!(!refusal.to_string().contains(char::is_control), "{refusal:?}"),
    }
}
