//! Reads the few fields of a certificate that rustls does not expose, for every X.509 version (RFC 5280, 4.1).

use std::ops::{Range, RangeInclusive};
use std::time::SystemTime;

use der::asn1::{AnyRef, BitStringRef, ObjectIdentifier, UintRef};
use der::asn1::{GeneralizedTime, UtcTime};
use der::{Decode as _, Reader as _, SliceReader};
use rustls::pki_types::alg_id;

const VERSION_TAG: u8 = 0xa0;
const EXTENSIONS_TAG: u8 = 0xa3;
/// The encoded object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x13];
/// The encoded object identifier 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x11];
const DNS_NAME_TAG: u8 = 0x82;
const TRUE: &[u8] = &[0x01, 0x01, 0xff];

pub(super) struct Certificate<'a> {
    encoded: &'a [u8],
    /// The part that the issuer signed.
    signed: &'a [u8],
    validity: &'a [u8],
    extensions: Option<&'a [u8]>,
    /// The encoded SubjectPublicKeyInfo, which holds the next two fields.
    pub(super) key_info: &'a [u8],
    pub(super) key_algorithm: &'a [u8],
    pub(super) key: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(encoded: &'a [u8]) -> Option<Self> {
        let signed = *fields(encoded)?.first()?;
        let parts = fields(signed)?;
        let has_version = parts.first()?.starts_with(&[VERSION_TAG]);
        // The serial number, signature algorithm, issuer, validity and subject precede the key.
        let key_info = *parts.get(usize::from(has_version) + 5)?;
        let [algorithm, key] = fields(key_info)?[..] else {
            return None;
        };
        Some(Self {
            encoded,
            signed,
            validity: parts.get(usize::from(has_version) + 3)?,
            extensions: parts
                .into_iter()
                .find(|part| part.starts_with(&[EXTENSIONS_TAG])),
            key_info,
            key_algorithm: content(algorithm)?,
            key: BitStringRef::from_der(key).ok()?.as_bytes()?,
        })
    }

    /// The first and the last time at which the certificate is valid.
    pub(super) fn validity(&self) -> Option<RangeInclusive<SystemTime>> {
        let time = |encoded: &[u8]| {
            let since_epoch = match UtcTime::from_der(encoded) {
                Ok(time) => time.to_unix_duration(),
                Err(_) => GeneralizedTime::from_der(encoded).ok()?.to_unix_duration(),
            };
            SystemTime::UNIX_EPOCH.checked_add(since_epoch)
        };
        let [from, until] = fields(self.validity)?[..] else {
            return None;
        };
        Some(time(from)?..=time(until)?)
    }

    pub(super) fn has_extensions(&self) -> bool {
        self.extensions.is_some()
    }

    /// The position of the part that the issuer signed.
    pub(super) fn signed_range(&self) -> Range<usize> {
        self.range_of(self.signed)
    }

    /// The position of the byte that marks the certificate as a CA, if it is one.
    pub(super) fn ca_flag_offset(&self) -> Option<usize> {
        let flag = *self.extension_fields(BASIC_CONSTRAINTS)?.first()?;
        (flag == TRUE).then(|| self.range_of(flag).end - 1)
    }

    /// The DNS names among the subject alternative names.
    pub(super) fn dns_names(&self) -> impl Iterator<Item = &'a [u8]> {
        let names = self.extension_fields(SUBJECT_ALT_NAME).unwrap_or_default();
        names
            .into_iter()
            .filter(|name| name.starts_with(&[DNS_NAME_TAG]))
            .filter_map(content)
    }

    /// The encoded fields of the extension with this object identifier.
    fn extension_fields(&self, identifier: &[u8]) -> Option<Vec<&'a [u8]>> {
        let mut extensions = fields(content(self.extensions?)?)?
            .into_iter()
            .filter_map(fields);
        let extension = extensions.find(|extension| extension.first() == Some(&identifier))?;
        fields(content(extension.last()?)?)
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
        if self.key_algorithm != &*alg_id::RSA_ENCRYPTION {
            return None;
        }
        let modulus = UintRef::from_der(fields(self.key)?.first()?).ok()?;
        Some(modulus.as_bytes().len() * 8)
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
