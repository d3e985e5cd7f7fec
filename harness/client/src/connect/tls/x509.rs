//! Reads the few fields of a certificate that rustls does not expose, for every X.509 version (RFC 5280, 4.1).

use std::ops::{Range, RangeInclusive};
use std::time::SystemTime;

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode as _, Reader as _, SliceReader};
use x509_parser::oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};
use x509_parser::public_key::PublicKey;
use x509_parser::time::ASN1Time;

pub(super) struct Certificate<'a> {
    encoded: &'a [u8],
    parsed: X509Certificate<'a>,
    /// The encoded SubjectPublicKeyInfo.
    pub(super) key_info: &'a [u8],
    /// The content of the key's AlgorithmIdentifier, by which rustls knows an algorithm.
    pub(super) key_algorithm: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(encoded: &'a [u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(encoded).ok()?;
        let key_info = parsed.tbs_certificate.subject_pki.raw;
        Some(Self {
            encoded,
            parsed,
            key_info,
            key_algorithm: content(fields(key_info)?.first()?)?,
        })
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.parsed.public_key().subject_public_key.data
    }

    /// The first and the last time at which the certificate is valid.
    pub(super) fn validity(&self) -> RangeInclusive<SystemTime> {
        let time = |time: ASN1Time| time.to_datetime().into();
        let validity = self.parsed.validity();
        time(validity.not_before)..=time(validity.not_after)
    }

    pub(super) fn has_extensions(&self) -> bool {
        !self.parsed.extensions().is_empty()
    }

    /// The position of the part that the issuer signed.
    pub(super) fn signed_range(&self) -> Range<usize> {
        self.range_of(self.parsed.tbs_certificate.as_ref())
    }

    /// The position of the byte that marks the certificate as a CA, if it is one.
    pub(super) fn ca_flag_offset(&self) -> Option<usize> {
        if !self.parsed.is_ca() {
            return None;
        }
        let constraints = self
            .parsed
            .get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS)
            .ok()??;
        Some(self.range_of(fields(constraints.value)?.first()?).end - 1)
    }

    /// The DNS names among the subject alternative names.
    pub(super) fn dns_names(&self) -> impl Iterator<Item = &str> {
        let extension = self.parsed.subject_alternative_name().ok().flatten();
        let names = extension
            .into_iter()
            .flat_map(|extension| &extension.value.general_names);
        names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(*name),
            _ => None,
        })
    }

    fn range_of(&self, part: &[u8]) -> Range<usize> {
        let start = part.as_ptr().addr() - self.encoded.as_ptr().addr();
        start..start + part.len()
    }

    /// The key's type, such as "RSA with 1024 bits".
    pub(super) fn key_type(&self) -> String {
        match self.rsa_bits() {
            Some(bits) => format!("RSA with {bits} bits"),
            None => algorithm_name(self.key_algorithm),
        }
    }

    /// The size of the key, if it is an RSA key.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        match self.parsed.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => {
                Some(8 * key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus).len())
            }
            _ => None,
        }
    }
}

/// The content of a DER value, without its tag and length.
pub(super) fn content(encoded: &[u8]) -> Option<&[u8]> {
    AnyRef::from_der(encoded).ok().map(AnyRef::value)
}

/// The encoded fields of a DER sequence.
pub(super) fn fields(encoded: &[u8]) -> Option<Vec<&[u8]>> {
    split_values(content(encoded)?)
}

fn split_values(content: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut reader, mut values) = (SliceReader::new(content).ok()?, Vec::new());
    while !reader.is_finished() {
        values.push(reader.tlv_bytes().ok()?);
    }
    Some(values)
}

/// Names the key or signature algorithm in the content of an AlgorithmIdentifier.
pub(in crate::connect) fn algorithm_name(identifier: &[u8]) -> String {
    // For an ECDSA key, the last object identifier is its curve.
    let mut values = split_values(identifier)
        .unwrap_or_default()
        .into_iter()
        .rev();
    let Some(oid) = values.find_map(|value| <ObjectIdentifier>::from_der(value).ok()) else {
        return "an unknown algorithm".to_owned();
    };
    let name = match oid.to_string().as_str() {
        "1.2.840.10040.4.1" => "DSA",
        "1.2.840.10045.2.1" => "ECDSA with explicit curve parameters",
        "1.2.840.10045.3.1.1" => "ECDSA P-192",
        "1.2.840.10045.3.1.7" => "ECDSA P-256",
        "1.2.840.10045.4.1" => "ECDSA-SHA1",
        "1.2.840.10045.4.3.2" => "ECDSA-SHA256",
        "1.2.840.10045.4.3.3" => "ECDSA-SHA384",
        "1.2.840.10045.4.3.4" => "ECDSA-SHA512",
        "1.2.840.113549.1.1.1" => "RSA",
        "1.2.840.113549.1.1.4" => "RSA-MD5",
        "1.2.840.113549.1.1.5" => "RSA-SHA1",
        "1.2.840.113549.1.1.10" => "RSA-PSS",
        "1.3.101.112" => "Ed25519",
        "1.3.101.113" => "Ed448",
        "1.3.132.0.10" => "ECDSA secp256k1",
        "1.3.132.0.33" => "ECDSA P-224",
        "1.3.132.0.34" => "ECDSA P-384",
        "1.3.132.0.35" => "ECDSA P-521",
        curve if curve.starts_with("1.3.36.3.3.2.8.1.1.") => "ECDSA Brainpool",
        _ => return format!("algorithm {oid}"),
    };
    name.to_owned()
}
