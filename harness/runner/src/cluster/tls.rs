//! Generates a run's certificates: a private CA, and one certificate shared by all members.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use client::rpc::Identities;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams,
};

use super::TlsIdentity;

#[derive(Clone, Debug)]
pub(super) struct MemberFiles {
    pub(super) ca: PathBuf,
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
    pub(super) ca_pem: String,
    /// Client certificates, if members require them.
    pub(super) identities: Arc<Identities>,
    /// A valid and a revoked client certificate for root, each with its key.
    pub(super) root_certificates: Vec<(TlsIdentity, (String, String))>,
}

/// The file names by which a scenario's flags refer to the CA certificate and the members' keys, relative to a
/// member's working directory. The Ed25519 and RSA pairs are only for signing auth tokens.
const AUTHORITY: &str = "authority";
const KEYS: [&str; 6] = [
    "key",
    "public-key",
    "ed25519-key",
    "ed25519-public-key",
    "rsa-key",
    "rsa-public-key",
];

/// The file name of the certificate revocation list, and the serial number of the only certificate on it.
const CRL: &str = "crl";
const REVOKED_SERIAL: u64 = 1;

/// The common name in the members' certificate.
pub(crate) const MEMBER_NAME: &str = "gauntlet member";

const CA_FILE: &str = "ca.pem";
const CERT_FILE: &str = "member.pem";

/// Whether gauntlet writes a file of this name to a run's TLS directory, or links it into a member's directory.
pub(crate) fn is_tls_file(name: &str) -> bool {
    [AUTHORITY, CRL, CA_FILE, CERT_FILE].contains(&name) || KEYS.contains(&name)
}

/// A fixed, publicly known key pair, because gauntlet cannot generate RSA keys.
const RSA: [&str; 2] = [
    include_str!("known-to-all/rsa-key"),
    include_str!("known-to-all/rsa-public-key"),
];

impl MemberFiles {
    /// Links the TLS files into a member's directory, unless they are already there.
    pub(super) fn show(&self, member: &Path) -> anyhow::Result<()> {
        let files = KEYS
            .into_iter()
            .chain([CRL])
            .map(|name| (name, self.key.with_file_name(name)));
        for (name, file) in [(AUTHORITY, self.ca.clone())].into_iter().chain(files) {
            let link = member.join(name);
            if !link.exists() {
                std::os::unix::fs::symlink(&file, &link)
                    .with_context(|| format!("cannot create {}", link.display()))?;
            }
        }
        Ok(())
    }
}

/// Generates a CA and a certificate for the loopback addresses and `addresses`, and writes them to `dir`. The
/// certificate is valid for both server and client use, since peers are both. Each of `users` gets a client
/// certificate with the user's name.
pub(super) fn make(
    dir: &Path,
    addresses: &[String],
    users: &[String],
) -> anyhow::Result<MemberFiles> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut authority = CertificateParams::new(Vec::<String>::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority
        .distinguished_name
        .push(DnType::CommonName, "gauntlet run authority");
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let authority_key = ecdsa_key()?;
    let ca = authority.self_signed(&authority_key)?;
    let issuer = Issuer::from_params(&authority, &authority_key);

    let mut names = ["localhost", "127.0.0.1", "::1"].map(String::from).to_vec();
    names.extend_from_slice(addresses);
    let mut member = CertificateParams::new(names)?;
    member
        .distinguished_name
        .push(DnType::CommonName, MEMBER_NAME);
    member.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let member_key = ecdsa_key()?;
    let cert = member.signed_by(&member_key, &issuer)?;

    let mut identities = Identities::new();
    for user in users {
        identities.insert(user.clone(), client_certificate(user, None, &issuer)?);
    }
    let root_certificates = vec![
        (
            TlsIdentity::Valid,
            client_certificate("root", None, &issuer)?,
        ),
        (
            TlsIdentity::Revoked,
            client_certificate("root", Some(REVOKED_SERIAL), &issuer)?,
        ),
    ];

    let write = |name: &str, content: &[u8]| -> anyhow::Result<PathBuf> {
        let path = dir.join(name);
        std::fs::write(&path, content)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    };
    let token_key = KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
    let pairs = [&member_key, &token_key].map(|key| [key.serialize_pem(), key.public_key_pem()]);
    let pairs = pairs.as_flattened().iter().map(String::as_str);
    for (name, key) in KEYS.iter().zip(pairs.chain(RSA)) {
        write(name, key.as_bytes())?;
    }
    write(CRL, &revocation_list(&issuer)?)?;
    Ok(MemberFiles {
        ca: write(CA_FILE, ca.pem().as_bytes())?,
        cert: write(CERT_FILE, cert.pem().as_bytes())?,
        key: dir.join(KEYS[0]),
        ca_pem: ca.pem(),
        identities: Arc::new(identities),
        root_certificates,
    })
}

/// The members' key also signs auth tokens with ES256, which requires P-256.
fn ecdsa_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Returns a client certificate for `user` and its key, in PEM format.
fn client_certificate(
    user: &str,
    serial: Option<u64>,
    issuer: &Issuer<'_, &KeyPair>,
) -> anyhow::Result<(String, String)> {
    let mut client = CertificateParams::new(Vec::<String>::new())?;
    client.distinguished_name.push(DnType::CommonName, user);
    client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    client.serial_number = serial.map(Into::into);
    let key = ecdsa_key()?;
    Ok((client.signed_by(&key, issuer)?.pem(), key.serialize_pem()))
}

/// Returns a CRL that revokes [`REVOKED_SERIAL`]. It is in DER format, because newer releases do not read PEM.
fn revocation_list(issuer: &Issuer<'_, &KeyPair>) -> anyhow::Result<Vec<u8>> {
    let validity = CertificateParams::default();
    let list = CertificateRevocationListParams {
        this_update: validity.not_before,
        next_update: validity.not_after,
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: REVOKED_SERIAL.into(),
            revocation_time: validity.not_before,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    Ok(list.signed_by(issuer)?.der().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_the_type_that_its_signing_method_requires() {
        let dir = tempfile::tempdir().unwrap();
        make(dir.path(), &[], &[]).unwrap();
        for (name, algorithm) in [
            ("key", &rcgen::PKCS_ECDSA_P256_SHA256),
            ("ed25519-key", &rcgen::PKCS_ED25519),
        ] {
            let pem = std::fs::read_to_string(dir.path().join(name)).unwrap();
            let key = KeyPair::from_pem(&pem).unwrap();
            assert_eq!(key.algorithm(), algorithm, "{name}");
        }
    }
}
