//! The certificate authorities of a cluster and the certificates that they issue.
//!
//! There are three, so that a certificate of one use is worthless in another: `peers` for connections between masters,
//! `clients` for callers of the API and of agents, `serving` for the API ports of masters and the ports of agents.

use crate::ca_bundle::CaBundle;
use crate::cryptography::generate_key;
use crate::generation::{AuthorityBundle, Generation};
use crate::lifetimes::{BACKDATING, LEAF_LIFE, TEMPORARY_LIFE};
use crate::signing_request::SigningRequest;
use crate::{Credential, DataKeys, Error, Seal, data_keys, files, front_proxy, issuing, names, signers, signing};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SerialNumber,
};
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// How long an authority lives: longer than the hardware, as replacing one needs everybody.
const AUTHORITY_LIFE: Duration = Duration::from_hours(24 * 365 * 10);
/// The shortest life of a certificate that a signing request may ask for; upstream's.
const REQUESTED_LIFE_MIN: Duration = Duration::from_secs(600);
/// The latest second since 1970 that a certificate's date can express with room to spare (year 9900).
const SECOND_MAX: u64 = 250_000_000_000;

/// The name of the file in which [`Authority::save`] keeps everything.
const FILE_NAME: &str = "authority.json";
/// The folder of that file in a master's data directory.
pub const FOLDER: &str = "pki";

/// The name of the file in [`FOLDER`] that has the keys with this fingerprint after they were replaced.
pub fn replaced_file_name(fingerprint: &str) -> String {
    format!("replaced-{}.json", fingerprint.chars().take(16).collect::<String>())
}

/// The three certificate authorities of a cluster with their keys, of which a generation can replace another. Secret: `Debug`
/// shows no key.
pub struct Authority {
    bundle: RwLock<Arc<AuthorityBundle>>,
}

/// The uses of a certificate.
#[derive(Clone, Copy)]
enum Use {
    Client,
    Server,
    Both,
}

/// What a certificate says about its owner.
struct Subject {
    user: String,
    group: Option<String>,
    /// Names and addresses under which it may serve.
    served_names: Vec<String>,
    usage: Use,
}

impl Authority {
    /// Makes the authorities of a new cluster.
    ///
    /// # Errors
    /// [`Error::Issue`] when the system has no randomness to give.
    pub fn generate(cluster_id: impl Into<String>) -> Result<Self, Error> {
        let cluster_id = cluster_id.into();
        let first = new_generation(&cluster_id, "")?;
        Ok(Self::import(AuthorityBundle::new(cluster_id, first)))
    }

    /// Takes over what [`export`](Self::export) gave out.
    pub fn import(bundle: AuthorityBundle) -> Self {
        Self { bundle: RwLock::new(Arc::new(bundle)) }
    }

    /// Everything, keys included, for a master that has been let in.
    pub fn export(&self) -> AuthorityBundle {
        AuthorityBundle::clone(&self.bundle())
    }

    /// The authorities as they are now.
    pub fn bundle(&self) -> Arc<AuthorityBundle> {
        Arc::clone(&self.bundle.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Changes the authorities, in the file in `folder` first. Callers take turns.
    ///
    /// # Errors
    /// As [`save`](Self::save); nothing has changed then.
    pub fn change(&self, folder: &Path, change: impl FnOnce(&mut AuthorityBundle)) -> Result<(), Error> {
        let (known, mut changed) = (self.bundle(), self.export());
        change(&mut changed);
        if changed != *known {
            write(&changed, &folder.join(FILE_NAME))?;
            *self.bundle.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(changed);
        }
        Ok(())
    }

    /// Authorities that are to replace the present ones.
    ///
    /// # Errors
    /// As [`generate`](Self::generate).
    pub fn next_generation(&self) -> Result<Generation, Error> {
        // Another name than before, so that a refusal can say that it is another authority.
        new_generation(&self.cluster_id(), &format!(" since {}", base::clock::now().as_second()))
    }

    /// The authorities of this cluster with this generation alone.
    pub fn succeeded_by(&self, next: Generation) -> Self {
        Self::import(AuthorityBundle::new(self.cluster_id(), next))
    }

    /// The newest generation alone, as it will be once the former one is forgotten.
    pub fn newest(&self) -> Self {
        let mut bundle = self.export();
        bundle.keep_only_current();
        Self::import(bundle)
    }

    /// Reads the authorities kept in `folder`; `None` when there are none.
    ///
    /// # Errors
    /// [`Error::File`] when the file cannot be read, [`Error::Damaged`] when it does not hold them.
    pub fn load(folder: &Path) -> Result<Option<Self>, Error> {
        Self::read(&folder.join(FILE_NAME))
    }

    /// As [`load`](Self::load), from a file of any name.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn read(path: &Path) -> Result<Option<Self>, Error> {
        let Some(text) = files::read_private(path)? else { return Ok(None) };
        match serde_json::from_str(&text) {
            Ok(bundle) => Ok(Some(Self::import(bundle))),
            // The parser's own message may quote the file; only its place is told.
            Err(error) => Err(Error::Damaged {
                reason: format!("syntax error at line {}, column {}", error.line(), error.column()),
                path: path.to_owned(),
            }),
        }
    }

    /// Keeps the authorities in `folder` (made if missing), in one private file that is replaced as a
    /// whole.
    ///
    /// # Errors
    /// [`Error::File`] when it cannot be written.
    pub fn save(&self, folder: &Path) -> Result<(), Error> {
        self.write(&folder.join(FILE_NAME))
    }

    /// As [`save`](Self::save), to a file of any name.
    ///
    /// # Errors
    /// As [`save`](Self::save).
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        write(&self.bundle(), path)
    }

    /// A fingerprint of the keys from which the seals are derived: it tells whether a file of keys opens a backup.
    ///
    /// # Errors
    /// As [`peers`](Self::peers).
    pub fn fingerprint(&self) -> Result<String, Error> {
        self.bundle().current.fingerprint()
    }

    /// The cluster that this authority was made for. It goes into what is derived from its keys, so the copy of a
    /// cluster keeps it, although its own id is another.
    pub fn cluster_id(&self) -> String {
        self.bundle().cluster_id.clone()
    }

    /// What masters trust on the peer port, in both directions.
    ///
    /// # Errors
    /// [`Error::Certificate`] when the stored certificate is damaged.
    pub fn peers(&self) -> Result<CaBundle, Error> {
        joined(self.bundle().trusted().map(|generation| &generation.peers))
    }

    /// The authorities of client certificates, for agents; the newest comes last.
    ///
    /// # Errors
    /// As [`peers`](Self::peers).
    pub fn clients(&self) -> Result<CaBundle, Error> {
        joined(self.bundle().published().map(|generation| &generation.clients))
    }

    /// The authorities of serving certificates, for callers of API servers and agents; the newest comes last. Join tokens
    /// carry the hash of the first.
    ///
    /// # Errors
    /// As [`peers`](Self::peers).
    pub fn serving(&self) -> Result<CaBundle, Error> {
        joined(self.bundle().published().map(|generation| &generation.serving))
    }

    /// What masters trust of callers of the API, and of agents: also the generation that is about to take over.
    ///
    /// # Errors
    /// As [`peers`](Self::peers).
    pub fn trusted_by_masters(&self) -> Result<(CaBundle, CaBundle), Error> {
        let bundle = self.bundle();
        let clients = joined(bundle.trusted().map(|generation| &generation.clients))?;
        Ok((clients, joined(bundle.trusted().map(|generation| &generation.serving))?))
    }

    /// The certificate with which master `id` speaks to other masters and they to it.
    ///
    /// # Errors
    /// [`Error::Issue`] when it cannot be made.
    pub fn master_peer(&self, id: u64) -> Result<Credential, Error> {
        let subject = Subject {
            user: names::master_user(id),
            group: Some(names::GROUP_MASTERS.to_owned()),
            served_names: vec![names::peer_dns_name(id)],
            usage: Use::Both,
        };
        issue(&self.bundle().current.peers, subject)
    }

    /// The certificate with which master `id` serves the API. It holds `names` (DNS names or
    /// addresses, as advertised), loopback, and the names by which pods know the API; the chain
    /// includes the authority, so that a joining machine can check it against its token.
    ///
    /// # Errors
    /// [`Error::Name`] for a name that cannot stand in it, [`Error::Issue`] when it cannot be made.
    pub fn api_serving(&self, id: u64, advertised: &[String]) -> Result<Credential, Error> {
        if let Some(name) = advertised.iter().find(|name| names::is_reserved(name)) {
            return Err(Error::Name {
                name: name.clone(),
                purpose: "an API address",
                reason: "it is reserved for agents and peers",
            });
        }
        let mut served_names: Vec<String> = names::API_NAMES.iter().map(|name| (*name).to_owned()).collect();
        for name in advertised {
            if !served_names.contains(name) {
                served_names.push(name.clone());
            }
        }
        let subject = Subject {
            user: names::master_user(id),
            group: Some(names::GROUP_MASTERS.to_owned()),
            served_names,
            usage: Use::Server,
        };
        let bundle = self.bundle();
        let authority = &bundle.shown().serving;
        let leaf = issue(authority, subject)?;
        let chain = format!("{}{}", leaf.certificate_pem(), authority.certificate_pem());
        Credential::new(chain, leaf.key_pem())
    }

    /// The certificate with which master `id` calls agents (and the API of other masters).
    ///
    /// # Errors
    /// [`Error::Issue`] when it cannot be made.
    pub fn master_client(&self, id: u64) -> Result<Credential, Error> {
        let subject = client(names::master_user(id), Some(names::GROUP_MASTERS));
        issue(&self.bundle().shown().clients, subject)
    }

    /// An administrator's client certificate; authorization lets it do everything.
    ///
    /// # Errors
    /// [`Error::Issue`] when it cannot be made.
    pub fn administrator(&self, user: &str) -> Result<Credential, Error> {
        issue(&self.bundle().current.clients, client(user.to_owned(), Some(names::GROUP_ADMINISTRATORS)))
    }

    /// As [`administrator`](Self::administrator), for one run of a command. The cluster keeps no record of it.
    ///
    /// # Errors
    /// [`Error::Issue`] when it cannot be made.
    pub fn temporary_administrator(&self, user: &str) -> Result<Credential, Error> {
        let subject = client(user.to_owned(), Some(names::GROUP_ADMINISTRATORS));
        issue_for(&self.bundle().current.clients, subject, TEMPORARY_LIFE)
    }

    /// Certifies the key in `request` (PEM) for the agent of `node` as a caller of the API, and
    /// returns the certificate (PEM). Whatever else the request asks for is ignored.
    ///
    /// # Errors
    /// [`Error::Request`] when the request is malformed or not signed by its own key, [`Error::Name`]
    /// for an unfit node name, [`Error::Issue`] when it cannot be made.
    pub fn node_client(&self, request: &str, node: &str) -> Result<String, Error> {
        names::check_node_name(node)?;
        certify(&self.bundle().current.clients, request, client(names::node_user(node), Some(names::GROUP_NODES)))
    }

    /// Certifies the key in `request` (PEM) for the agent of `node` as a server, and returns the
    /// certificate (PEM). It is valid under [`names::agent_server_name`] only, never for an address.
    ///
    /// # Errors
    /// As [`node_client`](Self::node_client).
    pub fn agent_serving(&self, request: &str, node: &str) -> Result<String, Error> {
        let subject = Subject {
            user: names::node_user(node),
            group: Some(names::GROUP_NODES.to_owned()),
            served_names: vec![names::agent_dns_name(node)?],
            usage: Use::Server,
        };
        certify(&self.bundle().current.serving, request, subject)
    }

    /// The hash of the `serving` authority that masters show, by which clients can pin it.
    ///
    /// # Errors
    /// As [`peers`](Self::peers).
    pub fn shown_hash(&self) -> Result<String, Error> {
        joined([&self.bundle().shown().serving].into_iter())?.hash()
    }

    /// The authorities of front proxies, for aggregated API servers.
    ///
    /// # Errors
    /// [`Error::Issue`] when it cannot be derived.
    pub fn front_proxy(&self) -> Result<CaBundle, Error> {
        let bundle = self.bundle();
        let authorities: Vec<Credential> = bundle
            .published()
            .map(|generation| front_proxy::authority(&generation.peers, &bundle.cluster_id))
            .collect::<Result<_, _>>()?;
        joined(authorities.iter())
    }

    /// The certificate with which masters call aggregated API servers.
    ///
    /// # Errors
    /// [`Error::Issue`] when it cannot be made.
    pub fn front_proxy_client(&self) -> Result<Credential, Error> {
        let bundle = self.bundle();
        let authority = front_proxy::authority(&bundle.shown().peers, &bundle.cluster_id)?;
        issue(&authority, client(front_proxy::NAME.to_owned(), None))
    }

    /// Signs an approved request as one of the built-in signers, and returns the certificate (PEM). It lives for
    /// `seconds`, but at least ten minutes and at most a year, which is also what it has without.
    ///
    /// # Errors
    /// [`Error::Request`] for signers that are not built in and for what [`signers::check_request`] refuses,
    /// [`Error::Issue`] when it cannot be made.
    pub fn sign_request(
        &self,
        signer: &str,
        request: &SigningRequest,
        usages: &[&str],
        seconds: Option<u64>,
        now: Timestamp,
    ) -> Result<String, Error> {
        let bundle = self.bundle();
        let authority = match signer {
            // The API accepts such a certificate as its bearer's identity.
            signers::API_CLIENT | signers::KUBELET_CLIENT => &bundle.current.clients,
            signers::KUBELET_SERVING | signers::LEGACY_UNKNOWN => &bundle.current.serving,
            _ => return Err(Error::Request(format!("unknown signer {signer:?}"))),
        };
        signers::check_request(signer, request, usages).map_err(Error::Request)?;
        let life =
            seconds.map_or(LEAF_LIFE, |seconds| Duration::from_secs(seconds).clamp(REQUESTED_LIFE_MIN, LEAF_LIFE));
        issuing::issue(authority, request, usages, now, life)
    }

    /// The seal of the keys that sign tokens of service accounts: the same on every master, as it is derived from a key
    /// that all masters and nobody else hold.
    ///
    /// # Errors
    /// [`Error::Seal`] when it cannot be derived.
    pub fn signing_seal(&self) -> Result<Seal, Error> {
        self.seal(signing::PURPOSE)
    }

    /// The cluster's data keys, none of which is loaded yet: they lie in the state under a seal of their own, derived
    /// as that of [`signing_seal`](Self::signing_seal).
    ///
    /// # Errors
    /// [`Error::Seal`] when it cannot be derived.
    pub fn data_keys(&self) -> Result<DataKeys, Error> {
        Ok(DataKeys::new(self.data_key_seal()?))
    }

    /// The seal of the data keys.
    ///
    /// # Errors
    /// [`Error::Seal`] when it cannot be derived.
    pub fn data_key_seal(&self) -> Result<Seal, Error> {
        self.seal(data_keys::PURPOSE)
    }

    fn seal(&self, purpose: &str) -> Result<Seal, Error> {
        let bundle = self.bundle();
        let secrets = bundle.sealing().map(|generation| generation.peers.key_pem().as_bytes());
        Seal::derive(secrets, &bundle.cluster_id, purpose)
    }

    /// A client certificate with any dates, for tests of expiry.
    #[cfg(test)]
    pub(crate) fn client_at(&self, user: &str, issued: Timestamp) -> Credential {
        let key = KeyPair::generate().unwrap();
        let subject = client(user.to_owned(), None);
        let certificate = sign(&self.bundle().current.clients, &key, subject, issued, LEAF_LIFE).unwrap();
        Credential::new(certificate, key.serialize_pem()).unwrap()
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Authority").field("cluster_id", &self.cluster_id()).finish_non_exhaustive()
    }
}

fn write(bundle: &AuthorityBundle, path: &Path) -> Result<(), Error> {
    files::write_private(path, &serde_json::to_vec_pretty(bundle).map_err(Error::issue)?)
}

/// The certificates of these authorities.
fn joined<'a>(authorities: impl Iterator<Item = &'a Credential>) -> Result<CaBundle, Error> {
    CaBundle::from_pem(authorities.map(Credential::certificate_pem).collect::<String>())
}

fn issue(authority: &Credential, subject: Subject) -> Result<Credential, Error> {
    issue_for(authority, subject, LEAF_LIFE)
}

fn issue_for(authority: &Credential, subject: Subject, life: Duration) -> Result<Credential, Error> {
    let key = generate_key()?;
    let certificate = sign(authority, &key, subject, base::clock::now(), life)?;
    Credential::new(certificate, key.serialize_pem())
}

fn certify(authority: &Credential, request: &str, subject: Subject) -> Result<String, Error> {
    let request =
        CertificateSigningRequestParams::from_pem(request).map_err(|error| Error::Request(error.to_string()))?;
    sign(authority, &request.public_key, subject, base::clock::now(), LEAF_LIFE)
}

fn client(user: String, group: Option<&str>) -> Subject {
    Subject { user, group: group.map(str::to_owned), served_names: Vec::new(), usage: Use::Client }
}

fn new_generation(cluster_id: &str, since: &str) -> Result<Generation, Error> {
    let now = base::clock::now();
    Ok(Generation {
        peers: new_authority(&format!("barque peers {cluster_id}{since}"), now)?,
        clients: new_authority(&format!("barque clients {cluster_id}{since}"), now)?,
        serving: new_authority(&format!("barque serving {cluster_id}{since}"), now)?,
    })
}

fn new_authority(name: &str, now: Timestamp) -> Result<Credential, Error> {
    let key = generate_key()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    set_life(&mut params, now, AUTHORITY_LIFE);
    let certificate = params.self_signed(&key).map_err(Error::issue)?;
    Credential::new(certificate.pem(), key.serialize_pem())
}

fn sign(
    authority: &Credential,
    key: &impl PublicKeyData,
    subject: Subject,
    now: Timestamp,
    life: Duration,
) -> Result<String, Error> {
    let signing_key = KeyPair::from_pem(authority.key_pem()).map_err(Error::key)?;
    let issuer = Issuer::from_ca_cert_pem(authority.certificate_pem(), signing_key).map_err(Error::certificate)?;
    let mut params = CertificateParams::new(subject.served_names).map_err(Error::issue)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject.user);
    if let Some(group) = subject.group {
        params.distinguished_name.push(DnType::OrganizationName, group);
    }
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match subject.usage {
        Use::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        Use::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
        Use::Both => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
    };
    params.use_authority_key_identifier_extension = true;
    set_life(&mut params, now, life);
    let certificate = params.signed_by(key, &issuer).map_err(Error::issue)?;
    Ok(certificate.pem())
}

/// Sets the dates and a serial number, which must differ between certificates of one key.
pub(crate) fn set_life(params: &mut CertificateParams, now: Timestamp, life: Duration) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let now = u64::try_from(now.as_second()).unwrap_or(0).min(SECOND_MAX);
    params.not_before = epoch + Duration::from_secs(now.saturating_sub(BACKDATING.as_secs()));
    params.not_after = epoch + Duration::from_secs(now) + life;
    let mut serial = base::random::bytes::<16>();
    // A serial number is positive and has no leading zero byte.
    serial[0] = (serial[0] & 0x7f) | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
}
