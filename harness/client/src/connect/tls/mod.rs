//! Builds the TLS configuration from `--cacert`, `--cert` and `--key`.
//!
//! rustls follows the rules of the public web. etcd's clients follow Go's, which also allow P-521 keys, version 1
//! client certificates, and server certificates that are marked as a CA or are trusted directly.
//!
//! A member's certificate must be trusted directly or chain to a trusted CA, be within its validity period, allow
//! server authentication, and have the endpoint's host among its subject alternative names. The supported formats are:
//!
//! * Files: PEM, with an unencrypted PKCS #1, PKCS #8 or SEC 1 key. Client and root certificates may be X.509 version
//!   1.
//! * Keys: RSA with 2048, 3072 or 4096 bits (members and CAs: 2048 to 8192); ECDSA P-256, P-384 and P-521; Ed25519.
//! * Hashes: SHA-256 and SHA-384. SHA-512 works too, unless the issuer's key is P-256 or P-384.
//! * Protocols: TLS 1.3, and TLS 1.2 with ECDHE and AES-GCM or `ChaCha20`.

mod p521;
#[cfg(test)]
mod tests;
mod verify;
mod x509;

use std::fs::File;
use std::io::Read as _;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};

use self::verify::Verifier;
use self::x509::Certificate;
pub(super) use self::x509::algorithm_name;
use super::{ConnectOptions, Transport};

pub(super) const SUPPORTED_KEYS: &str =
    "RSA with 2048, 3072 or 4096 bits, ECDSA P-256, P-384 or P-521, or Ed25519";

const MAX_PEM_BYTES: u64 = 16 << 20;

#[expect(
    deprecated,
    reason = "`ring` has no post-quantum key exchange, but builds much faster than aws-lc"
)]
fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

pub(super) fn client_config(
    options: &ConnectOptions,
    transport: Transport,
) -> anyhow::Result<ClientConfig> {
    let cacert = options.cacert.as_ref();
    let trusted = cacert
        .map(|path| read_certificates("--cacert", path))
        .transpose()?;
    let verifier = if transport == Transport::UnverifiedTls {
        Verifier::AnyCertificate
    } else {
        Verifier::trusting(
            trusted.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs),
        )
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some((certificate, key)) = &options.identity else {
        return Ok(builder.with_no_client_auth());
    };
    let identity = SingleCertAndKey::from(read_identity(certificate, key)?);
    Ok(builder.with_client_cert_resolver(Arc::new(identity)))
}

/// When the certificate of `--cert` is valid. `None` if there is none, or its dates cannot be read.
pub(super) fn client_validity(options: &ConnectOptions) -> Option<RangeInclusive<SystemTime>> {
    let (path, _) = options.identity.as_ref()?;
    let chain = read_certificates("--cert", path).ok()?;
    Some(Certificate::parse(&chain[0])?.validity())
}

/// Trusts a run's CA, and presents root's certificate if its members require one.
pub(super) fn run_config(tls: &crate::rpc::Tls, user: &str) -> anyhow::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(tls.ca_pem.as_bytes())?)?;
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let Some((certificate, key)) = tls.identities.get(user) else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
    Ok(builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?)
}

fn read_identity(certificate_path: &Path, key_path: &Path) -> anyhow::Result<CertifiedKey> {
    let (certificate_name, key_name) = (certificate_path.display(), key_path.display());
    let key = PrivateKeyDer::from_pem_slice(&read_file("--key", key_path)?).ok();
    let key = key.with_context(|| {
        format!("--key: {key_name} has no unencrypted private key in PEM format")
    })?;
    let chain = read_certificates("--cert", certificate_path)?;
    let certificate = Certificate::parse(&chain[0])
        .with_context(|| format!("--cert: {certificate_name} is not a valid X.509 certificate"))?;
    let signing_key = ring::sign::any_supported_type(&key).ok();
    let signing_key = signing_key.or_else(|| p521::signing_key(&key)).with_context(|| {
        format!(
            "--key: {key_name} is not a supported key (its certificate is for {}); use {SUPPORTED_KEYS}",
            certificate.key_type()
        )
    })?;
    ensure!(
        signing_key.public_key().as_deref() == Some(certificate.key_info),
        "--key: {key_name} is not the key of {certificate_name}; pass a matching --cert and --key"
    );
    Ok(CertifiedKey::new(chain, signing_key))
}

/// Returns at least one certificate.
fn read_certificates(flag: &str, path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let pem = read_file(flag, path)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let name = path.display();
    let certificates =
        certificates.with_context(|| format!("{flag}: {name} is not a valid PEM file"))?;
    ensure!(
        !certificates.is_empty(),
        "{flag}: {name} has no certificate in PEM format"
    );
    Ok(certificates)
}

fn read_file(flag: &str, path: &Path) -> anyhow::Result<Vec<u8>> {
    let (mut bytes, name) = (Vec::new(), path.display());
    File::open(path)
        .and_then(|file| file.take(MAX_PEM_BYTES + 1).read_to_end(&mut bytes))
        .with_context(|| format!("{flag}: cannot read {name}"))?;
    ensure!(
        bytes.len() as u64 <= MAX_PEM_BYTES,
        "{flag}: {name} is too large for a PEM file"
    );
    Ok(bytes)
}
