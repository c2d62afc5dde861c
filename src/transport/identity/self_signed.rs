//! A certificate that no client trusts, for a server that has no other.

use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};

use crate::authority::set_life;
use crate::cryptography::generate_key;
use crate::{Credential, Error};

/// Nothing renews the certificate.
const LIFE: Duration = Duration::from_hours(24 * 365 * 10);

/// Generates a key, and a certificate that is valid for no host.
///
/// # Errors
/// When the system's random number generator fails.
pub fn generate(common_name: &str) -> Result<Credential, Error> {
    let key = generate_key()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    set_life(&mut params, base::clock::now(), LIFE);
    let certificate = params.self_signed(&key).map_err(Error::issue)?;
    Credential::new(certificate.pem(), key.serialize_pem())
}
