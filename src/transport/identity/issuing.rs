//! X.509 certificates (RFC 5280) for certificate signing requests: the subject, the key and the alternative names are
//! those of the request, byte for byte.
//!
//! `rcgen`, which makes the cluster's own certificates, takes one organization in a subject, and users may be in
//! several groups. So these are put together here, by the encoder that `rcgen` uses too.

use crate::ca_bundle::parse_chain;
use crate::lifetimes::REQUESTED_BACKDATING;
use crate::signing_request::SigningRequest;
use crate::{Credential, Error};
use jiff::Timestamp;
use pem::{EncodeConfig, LineEnding, Pem};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;
use x509_parser::extensions::ParsedExtension;
use yasna::models::ObjectIdentifier;
use yasna::tags::{TAG_GENERALIZEDTIME, TAG_UTCTIME};
use yasna::{DERWriter, DERWriterSeq, Tag};

/// From 2050 on dates are written with four digits of the year (RFC 5280, section 4.1.2.5).
const GENERALIZED_TIME_SINCE: i64 = 2_524_608_000;

/// `ecdsa-with-SHA256`, which is how all authorities of a cluster sign.
const ECDSA_WITH_SHA256: [u64; 7] = [1, 2, 840, 10045, 4, 3, 2];

const KEY_USAGE: [u64; 4] = [2, 5, 29, 15];
const SUBJECT_ALTERNATIVE_NAME: [u64; 4] = [2, 5, 29, 17];
const BASIC_CONSTRAINTS: [u64; 4] = [2, 5, 29, 19];
const AUTHORITY_KEY_IDENTIFIER: [u64; 4] = [2, 5, 29, 35];
const EXTENDED_KEY_USAGE: [u64; 4] = [2, 5, 29, 37];

/// Usages of the API that are bits of the key usage, the highest first.
const KEY_USAGES: [(&str, u16); 10] = [
    ("signing", 0x8000),
    ("digital signature", 0x8000),
    ("content commitment", 0x4000),
    ("key encipherment", 0x2000),
    ("data encipherment", 0x1000),
    ("key agreement", 0x0800),
    ("cert sign", 0x0400),
    ("crl sign", 0x0200),
    ("encipher only", 0x0100),
    ("decipher only", 0x0080),
];

/// Usages of the API that are identifiers of the extended key usage.
const EXTENDED_KEY_USAGES: [(&str, &[u64]); 13] = [
    ("any", &[2, 5, 29, 37, 0]),
    ("server auth", &[1, 3, 6, 1, 5, 5, 7, 3, 1]),
    ("client auth", &[1, 3, 6, 1, 5, 5, 7, 3, 2]),
    ("code signing", &[1, 3, 6, 1, 5, 5, 7, 3, 3]),
    ("email protection", &[1, 3, 6, 1, 5, 5, 7, 3, 4]),
    ("s/mime", &[1, 3, 6, 1, 5, 5, 7, 3, 4]),
    ("ipsec end system", &[1, 3, 6, 1, 5, 5, 7, 3, 5]),
    ("ipsec tunnel", &[1, 3, 6, 1, 5, 5, 7, 3, 6]),
    ("ipsec user", &[1, 3, 6, 1, 5, 5, 7, 3, 7]),
    ("timestamping", &[1, 3, 6, 1, 5, 5, 7, 3, 8]),
    ("ocsp signing", &[1, 3, 6, 1, 5, 5, 7, 3, 9]),
    ("microsoft sgc", &[1, 3, 6, 1, 4, 1, 311, 10, 3, 3]),
    ("netscape sgc", &[2, 16, 840, 1, 113_730, 4, 1]),
];

/// Certifies the key of a request for its subject and its names, from `now` on for `life`, but not longer than the
/// authority itself lives. Returns the certificate (PEM).
///
/// # Errors
/// [`Error::Key`] or [`Error::Certificate`] when the authority is damaged, [`Error::Issue`] when it cannot sign.
pub(crate) fn issue(
    authority: &Credential,
    request: &SigningRequest,
    usages: &[&str],
    now: Timestamp,
    life: Duration,
) -> Result<String, Error> {
    let chain = parse_chain(authority.certificate_pem())?;
    let own = chain.first().ok_or_else(|| Error::certificate("no certificate found"))?;
    let (_, own) = x509_parser::parse_x509_certificate(own).map_err(Error::certificate)?;
    let end = (now + life).min(authority.not_after());
    let body = yasna::construct_der(|writer| {
        writer.write_sequence(|certificate| {
            // Version 3 is written as 2.
            certificate.next().write_tagged(Tag::context(0), |version| version.write_u8(2));
            certificate.next().write_bigint_bytes(&serial(), true);
            write_algorithm(certificate.next());
            certificate.next().write_der(own.subject().as_raw());
            certificate.next().write_sequence(|validity| {
                write_date(validity.next(), now - REQUESTED_BACKDATING);
                write_date(validity.next(), end);
            });
            certificate.next().write_der(&request.subject);
            certificate.next().write_der(&request.key);
            certificate.next().write_tagged(Tag::context(3), |extensions| {
                extensions.write_sequence(|extensions| write_extensions(extensions, request, usages, key_id(&own)));
            });
        });
    });
    let key = PrivatePkcs8KeyDer::from_pem_slice(authority.key_pem().as_bytes())
        .map_err(|_| Error::key("failed to parse the CA's key"))?;
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, key.secret_pkcs8_der(), &random)
        .map_err(|_| Error::key("the CA's key has an unsupported type"))?;
    let signature = key.sign(&random, &body).map_err(|_| Error::issue("failed to sign with the CA's key"))?;
    let certificate = yasna::construct_der(|writer| {
        writer.write_sequence(|certificate| {
            certificate.next().write_der(&body);
            write_algorithm(certificate.next());
            certificate.next().write_bitvec_bytes(signature.as_ref(), signature.as_ref().len() * 8);
        });
    });
    let lines = EncodeConfig::new().set_line_ending(LineEnding::LF);
    Ok(pem::encode_config(&Pem::new("CERTIFICATE", certificate), lines))
}

/// A serial number is positive, has no leading zero byte, and differs between certificates of one key.
fn serial() -> [u8; 16] {
    let mut serial = base::random::bytes::<16>();
    serial[0] = (serial[0] & 0x7f) | 0x40;
    serial
}

fn key_id<'a>(authority: &'a x509_parser::certificate::X509Certificate<'_>) -> Option<&'a [u8]> {
    authority.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

fn write_algorithm(writer: DERWriter<'_>) {
    writer.write_sequence(|algorithm| algorithm.next().write_oid(&ObjectIdentifier::from_slice(&ECDSA_WITH_SHA256)));
}

fn write_date(writer: DERWriter<'_>, moment: Timestamp) {
    let (tag, form) = if moment.as_second() < GENERALIZED_TIME_SINCE {
        (TAG_UTCTIME, "%y%m%d%H%M%SZ")
    } else {
        (TAG_GENERALIZEDTIME, "%Y%m%d%H%M%SZ")
    };
    let text = moment.strftime(form).to_string();
    writer.write_tagged_implicit(tag, |date| date.write_bytes(text.as_bytes()));
}

fn write_extensions(
    writer: &mut DERWriterSeq<'_>,
    request: &SigningRequest,
    usages: &[&str],
    authority_key: Option<&[u8]>,
) {
    write_extension(writer.next(), &BASIC_CONSTRAINTS, true, |value| value.write_sequence(|_| ()));
    let bits = KEY_USAGES.iter().filter(|(name, _)| usages.contains(name)).fold(0_u16, |bits, (_, bit)| bits | bit);
    if bits != 0 {
        write_extension(writer.next(), &KEY_USAGE, true, |value| write_named_bits(value, bits));
    }
    let mut purposes: Vec<&[u64]> =
        EXTENDED_KEY_USAGES.iter().filter(|(name, _)| usages.contains(name)).map(|(_, id)| *id).collect();
    purposes.dedup();
    if !purposes.is_empty() {
        write_extension(writer.next(), &EXTENDED_KEY_USAGE, false, |value| {
            value.write_sequence(|list| {
                for id in purposes {
                    list.next().write_oid(&ObjectIdentifier::from_slice(id));
                }
            });
        });
    }
    if let Some(id) = authority_key {
        write_extension(writer.next(), &AUTHORITY_KEY_IDENTIFIER, false, |value| {
            value.write_sequence(|parts| {
                parts.next().write_tagged_implicit(Tag::context(0), |key| key.write_bytes(id));
            });
        });
    }
    if !request.alternative_names.is_empty() {
        write_extension(writer.next(), &SUBJECT_ALTERNATIVE_NAME, false, |value| {
            value.write_der(&request.alternative_names);
        });
    }
}

fn write_extension(writer: DERWriter<'_>, id: &[u64], is_critical: bool, value: impl FnOnce(DERWriter<'_>)) {
    let value = yasna::construct_der(value);
    writer.write_sequence(|extension| {
        extension.next().write_oid(&ObjectIdentifier::from_slice(id));
        if is_critical {
            extension.next().write_bool(true);
        }
        extension.next().write_bytes(&value);
    });
}

/// Named bits, the first the highest, without the zeros at their end.
fn write_named_bits(writer: DERWriter<'_>, bits: u16) {
    let length = (u16::BITS - bits.trailing_zeros()) as usize;
    writer.write_bitvec_bytes(&bits.to_be_bytes()[..length.div_ceil(8)], length);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Caller, signers};
    use rcgen::{KeyPair, PublicKeyData};

    /// A subject of these attributes, by the last number of their identifiers (DER).
    fn subject(attributes: &[(u64, &str)]) -> Vec<u8> {
        yasna::construct_der(|writer| {
            writer.write_sequence(|names| {
                for (id, text) in attributes {
                    names.next().write_set(|name| {
                        name.next().write_sequence(|name| {
                            name.next().write_oid(&ObjectIdentifier::from_slice(&[2, 5, 4, *id]));
                            name.next().write_utf8_string(text);
                        });
                    });
                }
            });
        })
    }

    #[test]
    fn certificates_have_all_groups_and_usages_of_their_request() {
        let authority = Authority::generate("test").unwrap();
        let request = SigningRequest {
            common_names: vec!["jane".into()],
            organizations: vec!["dev".into(), "ops".into()],
            is_legible: true,
            dns_names: Vec::new(),
            addresses: Vec::new(),
            emails: Vec::new(),
            uris: Vec::new(),
            has_other_names: false,
            subject: subject(&[(10, "dev"), (10, "ops"), (3, "jane")]),
            key: KeyPair::generate().unwrap().subject_public_key_info(),
            alternative_names: Vec::new(),
        };
        let usages = ["digital signature", "decipher only", "client auth", "email protection", "s/mime"];
        let now = base::clock::now();
        let certificate = authority.sign_request(signers::LEGACY_UNKNOWN, &request, &usages, None, now).unwrap();
        let chain = parse_chain(&certificate).unwrap();
        let caller = Caller::from_certificate(&chain[0]).unwrap();
        assert_eq!(caller, Caller::authenticated("jane", ["dev".to_owned(), "ops".to_owned()]));
        let issuers = parse_chain(authority.serving().unwrap().pem()).unwrap();
        let (_, issuer) = x509_parser::parse_x509_certificate(&issuers[0]).unwrap();
        let (rest, parsed) = x509_parser::parse_x509_certificate(&chain[0]).unwrap();
        assert!(rest.is_empty() && parsed.verify_signature(Some(issuer.public_key())).is_ok());
        let key_usage = parsed.key_usage().unwrap().expect("the extension").value;
        assert!(key_usage.digital_signature() && key_usage.decipher_only() && !key_usage.key_cert_sign());
        let purposes = parsed.extended_key_usage().unwrap().expect("the extension").value;
        assert!(purposes.client_auth && purposes.email_protection && !purposes.server_auth);
    }
}
