//! Certificate signing requests (PKCS #10), decoded: the subject, the alternative names and the public key.

use crate::Error;
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::prelude::FromDer;
use x509_parser::x509::AttributeTypeAndValue;

/// Largest request that is read. Ours have about 400 bytes, those with an RSA key of 8,192 bits three KiB.
const BYTES_MAX: usize = 64 * 1024;

/// What a request asks for. Its signature is that of its own key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningRequest {
    /// Common names of the subject; more than one is odd.
    pub common_names: Vec<String>,
    /// Organizations of the subject, which become groups.
    pub organizations: Vec<String>,
    /// Whether all of these could be read: text in an old encoding is passed over.
    pub is_legible: bool,
    /// DNS names among the alternative names.
    pub dns_names: Vec<String>,
    /// IP addresses among the alternative names, as bytes.
    pub addresses: Vec<Vec<u8>>,
    /// Mail addresses among the alternative names.
    pub emails: Vec<String>,
    /// URIs among the alternative names.
    pub uris: Vec<String>,
    /// Whether there are alternative names of yet other kinds.
    pub has_other_names: bool,
    /// The subject, DER.
    pub(crate) subject: Vec<u8>,
    /// The public key with its algorithm, DER.
    pub(crate) key: Vec<u8>,
    /// The value of the extension with the alternative names, DER; empty without.
    pub(crate) alternative_names: Vec<u8>,
}

impl SigningRequest {
    /// Reads a request (PEM).
    ///
    /// # Errors
    /// [`Error::Request`] when it is none, or not signed by its own key; the message quotes nothing of it.
    pub fn parse(pem: &[u8]) -> Result<Self, Error> {
        let refused = |reason: &str| Error::Request(reason.to_owned());
        if pem.len() > BYTES_MAX {
            return Err(refused("it is too long"));
        }
        let der = CertificateSigningRequestDer::from_pem_slice(pem)
            .map_err(|_| refused("PEM block type must be CERTIFICATE REQUEST"))?;
        let (rest, parsed) =
            X509CertificationRequest::from_der(&der).map_err(|_| refused("it is not a certificate request"))?;
        if !rest.is_empty() {
            return Err(refused("trailing data after the request"));
        }
        parsed.verify_signature().map_err(|_| refused("its signature is invalid"))?;
        let info = &parsed.certification_request_info;
        let mut request = Self {
            common_names: Vec::new(),
            organizations: Vec::new(),
            is_legible: true,
            dns_names: Vec::new(),
            addresses: Vec::new(),
            emails: Vec::new(),
            uris: Vec::new(),
            has_other_names: false,
            subject: info.subject.as_raw().to_vec(),
            key: info.subject_pki.raw.to_vec(),
            alternative_names: Vec::new(),
        };
        request.common_names = request.legible(info.subject.iter_common_name());
        request.organizations = request.legible(info.subject.iter_organization());
        let asked = info.iter_attributes().filter_map(|attribute| match attribute.parsed_attribute() {
            ParsedCriAttribute::ExtensionRequest(asked) => Some(&asked.extensions),
            _ => None,
        });
        for extension in asked.flatten() {
            request.add(extension)?;
        }
        Ok(request)
    }

    /// The user that the certificate is for; empty when the subject has no common name.
    pub fn user(&self) -> &str {
        self.common_names.last().map_or("", String::as_str)
    }

    fn legible<'a, 'b: 'a>(&mut self, names: impl Iterator<Item = &'a AttributeTypeAndValue<'b>>) -> Vec<String> {
        let mut read = Vec::new();
        for name in names {
            match name.as_str() {
                Ok(text) => read.push(text.to_owned()),
                Err(_) => self.is_legible = false,
            }
        }
        read
    }

    fn add(&mut self, extension: &X509Extension<'_>) -> Result<(), Error> {
        let ParsedExtension::SubjectAlternativeName(names) = extension.parsed_extension() else { return Ok(()) };
        if !self.alternative_names.is_empty() {
            return Err(Error::Request("duplicate subjectAltName extension".to_owned()));
        }
        self.alternative_names = extension.value.to_vec();
        for name in &names.general_names {
            match name {
                GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
                GeneralName::IPAddress(address) => self.addresses.push(address.to_vec()),
                GeneralName::RFC822Name(mail) => self.emails.push((*mail).to_owned()),
                GeneralName::URI(uri) => self.uris.push((*uri).to_owned()),
                _ => self.has_other_names = true,
            }
        }
        Ok(())
    }
}
