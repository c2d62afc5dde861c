//! Kubernetes' AuthenticationConfiguration, and its validation.

use std::collections::BTreeSet;

use serde_json::Value;
use x509_parser::pem::Pem;

use crate::discovery::https_url;
use crate::document::{Field, InvalidConfiguration, Parsed};
use crate::issuer::Issuer;
use crate::mappings::Mappings;
use crate::rules::Rules;

const API_VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1"];
const ISSUERS_MAX: usize = 64;

/// A valid AuthenticationConfiguration with compiled expressions. The default has no issuers.
#[derive(Debug, Default)]
pub struct Configuration {
    issuers: Vec<Issuer>,
}

impl Configuration {
    /// Validates `document` and compiles its expressions.
    ///
    /// # Errors
    /// The first field that is invalid, unknown or unsupported.
    pub fn parse(document: &Value) -> Result<Self, InvalidConfiguration> {
        let root = Field::root(document);
        root.unsupported("anonymous")?;
        let [version, kind, jwt] = root.fields(["apiVersion", "kind", "jwt"])?;
        let is_known = version.text()?.is_some_and(|version| API_VERSIONS.contains(&version));
        version.ensure(is_known, &format!("must be {}", API_VERSIONS.join(" or ")))?;
        kind.ensure(kind.text()? == Some("AuthenticationConfiguration"), "must be AuthenticationConfiguration")?;
        let entries = jwt.items()?;
        jwt.ensure(entries.len() <= ISSUERS_MAX, &format!("must have at most {ISSUERS_MAX} issuers"))?;
        let (mut issuers, mut urls, mut discovery_urls) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for entry in entries {
            issuers.push(parse_issuer(&entry)?);
            entry.child("issuer").child("url").ensure_unique(&mut urls)?;
            entry.child("issuer").child("discoveryURL").ensure_unique(&mut discovery_urls)?;
        }
        Ok(Self { issuers })
    }

    /// The issuers, in the order of `jwt`.
    pub fn issuers(&self) -> &[Issuer] {
        &self.issuers
    }

    /// The issuer with exactly this URL.
    pub fn issuer(&self, url: &str) -> Option<&Issuer> {
        self.issuers.iter().find(|issuer| issuer.url() == url)
    }
}

fn parse_issuer(entry: &Field<'_>) -> Parsed<Issuer> {
    let [issuer, claim_rules, mappings, user_rules] =
        entry.fields(["issuer", "claimValidationRules", "claimMappings", "userValidationRules"])?;
    issuer.unsupported("egressSelectorType")?;
    let [url, discovery, authority, audiences, policy] =
        issuer.fields(["url", "discoveryURL", "certificateAuthority", "audiences", "audienceMatchPolicy"])?;
    let url = parse_url(&url)?;
    let discovery_url = discovery.text()?.map(|_| parse_url(&discovery)).transpose()?;
    discovery.ensure(
        discovery_url.as_ref().is_none_or(|other| other.trim_end_matches('/') != url.trim_end_matches('/')),
        "must differ from url: give the full URL of the discovery document, or remove it",
    )?;
    let certificate_authority = authority.text()?.map(str::to_owned);
    authority
        .ensure(certificate_authority.as_deref().is_none_or(has_certificates), "must be certificates in PEM format")?;
    let audiences = parse_audiences(&audiences, &policy)?;
    let rules = Rules::parse(&claim_rules, &user_rules)?;
    let mappings = Mappings::parse(&mappings, &rules)?;
    Ok(Issuer { url, discovery_url, certificate_authority, audiences, rules, mappings })
}

fn parse_url(field: &Field<'_>) -> Parsed<String> {
    let text = field.required_text()?;
    let url = https_url(text).map_err(|reason| field.invalid(reason))?;
    field.ensure(url.query().is_none() && url.fragment().is_none(), "must not contain a query or a fragment")?;
    Ok(text.to_owned())
}

fn parse_audiences(audiences: &Field<'_>, policy: &Field<'_>) -> Parsed<Vec<String>> {
    let (mut parsed, mut seen) = (Vec::new(), BTreeSet::new());
    for audience in audiences.items()? {
        audience.ensure_unique(&mut seen)?;
        parsed.push(audience.required_text()?.to_owned());
    }
    audiences.ensure(!parsed.is_empty(), "is required: list the client ID")?;
    let is_valid = policy.text()?.map_or(parsed.len() == 1, |policy| policy == "MatchAny");
    policy.ensure(is_valid, "must be MatchAny; it is optional only with a single audience")?;
    Ok(parsed)
}

/// Whether `pem` has at least one certificate, and no invalid one.
fn has_certificates(pem: &str) -> bool {
    let Ok(mut blocks) = Pem::iter_from_buffer(pem.as_bytes()).collect::<Result<Vec<_>, _>>() else { return false };
    blocks.retain(|block| block.label == "CERTIFICATE");
    !blocks.is_empty() && blocks.iter().all(|block| block.parse_x509().is_ok())
}
