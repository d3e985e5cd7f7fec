//! ECDSA on the curve P-521, which `etcd --auto-tls` uses and *ring* lacks.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

use super::x509::{content, fields};

pub(super) const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// Certificates and TLS 1.2 combine the curve with any hash.
pub(super) static ALGORITHMS: [Algorithm; 3] = [
    Algorithm {
        scheme: SignatureScheme::ECDSA_NISTP256_SHA256,
        id: alg_id::ECDSA_SHA256,
        hash: padded_hash::<Sha256>,
    },
    Algorithm {
        scheme: SignatureScheme::ECDSA_NISTP384_SHA384,
        id: alg_id::ECDSA_SHA384,
        hash: padded_hash::<Sha384>,
    },
    Algorithm {
        scheme: SCHEME,
        id: alg_id::ECDSA_SHA512,
        hash: padded_hash::<Sha512>,
    },
];

#[derive(Debug)]
pub(super) struct Algorithm {
    /// The TLS 1.2 signature scheme with this hash.
    pub(super) scheme: SignatureScheme,
    id: AlgorithmIdentifier,
    hash: fn(&[u8]) -> [u8; 64],
}

/// The message's hash as a 512-bit big-endian number.
fn padded_hash<D: Digest>(message: &[u8]) -> [u8; 64] {
    let (hash, mut padded) = (D::digest(message), [0; 64]);
    padded[64 - hash.len()..].copy_from_slice(&hash);
    padded
}

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = (self.hash)(message);
        VerifyingKey::from_sec1_bytes(key)
            .and_then(|key| key.verify_prehash(&hash, &Signature::from_der(signature)?))
            .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// Loads a private key, if it is a P-521 key.
pub(super) fn signing_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    let sec1 = match key {
        PrivateKeyDer::Sec1(_) => key.secret_der(),
        // PKCS #8 holds a version, the algorithm, and the key in SEC 1 format.
        PrivateKeyDer::Pkcs8(_) => content(fields(key.secret_der())?.get(2)?)?,
        _ => return None,
    };
    // SEC 1 holds a version and the scalar. No other curve that Go supports has more than 64 bytes.
    let scalar = content(fields(sec1)?.get(1)?).filter(|scalar| scalar.len() > 64)?;
    let secret = p521::SecretKey::from_slice(scalar).ok()?;
    Some(Arc::new(PrivateKey(secret.into())))
}

#[derive(Clone, Debug)]
struct PrivateKey(p521::ecdsa::SigningKey);

impl SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered
            .contains(&SCHEME)
            .then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for PrivateKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: Result<Signature, _> = self.0.try_sign(message);
        let signature = signature.map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_valid_only_for_its_key_message_and_hash() {
        let [own, other] =
            [1, 2].map(|byte| p521::ecdsa::SigningKey::from_slice(&[byte; 65]).unwrap());
        let signature = PrivateKey(own.clone()).sign(b"hello").unwrap();
        let [sha256, _, sha512] = &ALGORITHMS;
        for (algorithm, key, message, is_valid) in [
            (sha512, &own, b"hello", true),
            (sha512, &own, b"hullo", false),
            (sha512, &other, b"hello", false),
            (sha256, &own, b"hello", false),
        ] {
            let key = key.verifying_key().to_sec1_point(false);
            let result = algorithm.verify_signature(key.as_bytes(), message, &signature);
            assert_eq!(result.is_ok(), is_valid);
        }
    }
}
