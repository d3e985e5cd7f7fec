//! Verifies a member's certificate and its signature of the handshake.

use std::error::Error as StdError;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};

use super::x509::Certificate;
use super::{SUPPORTED_KEYS, crypto_provider, p521};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

static RING: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| crypto_provider().signature_verification_algorithms);

/// The sizes of RSA keys whose signatures *ring* verifies.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

#[derive(Debug)]
pub(super) enum Verifier {
    /// Checks only that the member has the key of the certificate that it sends.
    AnyCertificate,
    /// Also checks the certificate's chain, dates, purpose and name.
    Trusting {
        certificates: Vec<CertificateDer<'static>>,
        roots: RootCertStore,
    },
}

impl Verifier {
    pub(super) fn trusting(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self::Trusting {
            certificates,
            roots,
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_key_type(&parse(leaf)?, "its key")?;
        let Self::Trusting {
            certificates,
            roots,
        } = self
        else {
            return Ok(ServerCertVerified::assertion());
        };
        if certificates.contains(leaf) {
            // A trusted certificate needs no issuer. rustls looks for one only after it has checked dates and purpose.
            match verify_chain(leaf, &[], &RootCertStore::empty(), now) {
                Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {}
                result => result?,
            }
        } else if let Err(error) = verify_chain(leaf, intermediates, roots, now) {
            // A signature by an RSA key of an unsupported size is reported as a bad signature.
            if error == CertificateError::BadSignature.into() {
                for issuer in intermediates
                    .iter()
                    .chain(certificates)
                    .flat_map(|der| parse(der))
                {
                    check_key_type(&issuer, "a CA's key")?;
                }
            }
            return Err(error);
        }
        if !matches_wildcard(&parse(leaf)?, name) {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = parse(leaf)?;
        algorithms_of(signed.scheme)
            .find(|algorithm| *algorithm.public_key_alg_id() == *leaf.key_algorithm)
            .and_then(|algorithm| {
                algorithm
                    .verify_signature(leaf.key(), message, signed.signature())
                    .ok()
            })
            .map(|()| HandshakeSignatureValid::assertion())
            .ok_or_else(bad_handshake_signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if signed.scheme == p521::SCHEME {
            // This scheme selects the same single algorithm in both versions.
            return self.verify_tls12_signature(message, leaf, signed);
        }
        verify_tls13_signature_with_raw_key(message, &parse(leaf)?.key_info.into(), signed, &RING)
            .map_err(|_| bad_handshake_signature())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        // P-521 comes last, so that TLS 1.2 servers with other curves do not choose SHA-512.
        [RING.supported_schemes(), vec![p521::SCHEME]].concat()
    }
}

/// Whether a wildcard of the certificate stands for the first label of `name`. Go, and therefore etcd, accepts `*.etcd`
/// for `etcd-0.etcd`, whereas rustls requires two labels after the wildcard.
fn matches_wildcard(certificate: &Certificate<'_>, name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = name else {
        return false;
    };
    let Some((_, domain)) = host.as_ref().trim_end_matches('.').split_once('.') else {
        return false;
    };
    certificate
        .dns_names()
        .filter_map(|pattern| pattern.strip_prefix("*."))
        .any(|suffix| suffix.eq_ignore_ascii_case(domain))
}

fn algorithms() -> impl Iterator<Item = Algorithm> {
    let p521 = p521::ALGORITHMS
        .iter()
        .map(|algorithm| algorithm as Algorithm);
    RING.all.iter().copied().chain(p521)
}

/// The algorithms of a TLS 1.2 signature scheme, one for each key type.
fn algorithms_of(scheme: SignatureScheme) -> impl Iterator<Item = Algorithm> {
    let ring = RING
        .mapping
        .iter()
        .filter(move |(known, _)| *known == scheme);
    let p521 = p521::ALGORITHMS
        .iter()
        .filter(move |algorithm| algorithm.scheme == scheme);
    ring.flat_map(|(_, algorithms)| algorithms.iter().copied())
        .chain(p521.map(|algorithm| algorithm as Algorithm))
}

fn parse(encoded: &[u8]) -> Result<Certificate<'_>, CertificateError> {
    Certificate::parse(encoded).ok_or(CertificateError::BadEncoding)
}

fn rejection(reason: &str) -> Error {
    let reason = Box::<dyn StdError + Send + Sync>::from(reason);
    CertificateError::Other(OtherError(reason.into())).into()
}

fn bad_handshake_signature() -> Error {
    rejection("the handshake is not signed with its key")
}

fn check_key_type(certificate: &Certificate<'_>, key_name: &str) -> Result<(), Error> {
    let is_known =
        algorithms().any(|algorithm| *algorithm.public_key_alg_id() == *certificate.key_algorithm);
    if is_known
        && certificate
            .rsa_bits()
            .is_none_or(|bits| RSA_BITS.contains(&bits))
    {
        return Ok(());
    }
    Err(rejection(&format!(
        "{key_name} is {}, which is not supported; use {SUPPORTED_KEYS}",
        certificate.key_type()
    )))
}

/// Runs all of rustls's checks of a chain, but allows the leaf to be marked as a CA, as `openssl req -x509` marks it.
///
/// rustls has no option for this. It therefore checks a copy of the leaf without the mark, while the issuer's signature
/// is verified against the original.
fn verify_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<(), Error> {
    let (certificate, mut copy) = (parse(leaf)?, leaf.to_vec());
    if !certificate.has_extensions() {
        return Err(rejection(
            "it has no subject alternative names; reissue it, or accept any server with --insecure-skip-tls-verify",
        ));
    }
    if let Some(offset) = certificate.ca_flag_offset() {
        copy[offset] = 0;
    }
    let copy = CertificateDer::from(copy);
    let adapters = Vec::from_iter(algorithms().map(|algorithm| OriginalVerifier {
        algorithm,
        copy: &copy[certificate.signed_range()],
        original: &leaf[certificate.signed_range()],
    }));
    let algorithms = Vec::from_iter(adapters.iter().map(|adapter| adapter as _));
    let parsed = ParsedCertificate::try_from(&copy)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, &algorithms)
}

/// A signature algorithm that verifies `original` when it is asked to verify `copy`.
#[derive(Debug)]
struct OriginalVerifier<'a> {
    algorithm: Algorithm,
    copy: &'a [u8],
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OriginalVerifier<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let signed = if message == self.copy {
            self.original
        } else {
            message
        };
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
