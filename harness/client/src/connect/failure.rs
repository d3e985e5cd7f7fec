//! Describes why a member could not be queried. Every command prints these messages.

use std::error::Error;
use std::io;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::errors::{is_permission_denied, is_user_empty};
use checker::history::words::printable;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError};
use tonic::Status;

use super::tls::{SUPPORTED_KEYS, algorithm_name};

const CHECK_URL: &str = "check that this is a member's client URL, and whether it needs https, --cacert, --cert and --key";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionFailure {
    #[error("{}", root_cause(.0))]
    Unreachable(io::Error),
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the server closed the connection or uses another protocol; {CHECK_URL}")]
    WrongProtocol,
    #[error("{}", printable(&describe_tls(.0)))]
    Tls(rustls::Error),
    #[error("{}", describe_client_dates(.0, SystemTime::now()))]
    ClientCertificateDates(RangeInclusive<SystemTime>),
}

impl ConnectionFailure {
    /// Classifies an error of a socket that was connected.
    pub(super) fn of_stream(error: io::Error) -> Self {
        match error.downcast() {
            Ok(rustls::Error::InvalidMessage(_)) | Err(_) => Self::WrongProtocol,
            Ok(error) => Self::Tls(error),
        }
    }

    /// Blames the dates of the client's certificate, if they explain why the member rejected it. Go sends one alert for
    /// both ends of the period, and older versions send the same as for an unknown signer.
    pub(super) fn with_client_validity(
        self,
        validity: Option<&RangeInclusive<SystemTime>>,
    ) -> Self {
        let (Self::Tls(rustls::Error::AlertReceived(alert)), Some(validity)) = (&self, validity)
        else {
            return self;
        };
        match alert {
            AlertDescription::CertificateExpired => Self::ClientCertificateDates(validity.clone()),
            AlertDescription::BadCertificate if !validity.contains(&SystemTime::now()) => {
                Self::ClientCertificateDates(validity.clone())
            }
            _ => self,
        }
    }
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}

/// Whether a request failed because its connection broke after it was opened.
pub(super) fn is_broken_connection(status: &Status) -> bool {
    status.source().is_some() && !root_cause(status).is::<ConnectionFailure>()
}

/// Describes a failed request by its root cause, and names the flags that may fix it.
pub fn explain(status: &Status) -> String {
    let (code, message) = (status.code() as i32, status.message());
    if is_permission_denied(code, message) || is_user_empty(code, message) {
        return format!("{message}; pass --user with a user who has the root role");
    }
    match status.source().map(root_cause) {
        None => message.to_owned(),
        Some(cause) if cause.is::<ConnectionFailure>() => cause.to_string(),
        Some(cause) => format!("{cause}; {CHECK_URL}"),
    }
}

/// The message for a member that did not respond, with the reason from [`explain`].
pub fn query_failure(address: &str, reason: &str) -> String {
    format!("{address} could not be queried: {reason}")
}

fn describe_client_dates(validity: &RangeInclusive<SystemTime>, now: SystemTime) -> String {
    let (problem, remedy) = if now < *validity.start() {
        (
            "is not yet valid",
            "check the clocks of this machine and of the certificate's issuer",
        )
    } else if now > *validity.end() {
        ("has expired", "renew it")
    } else {
        (
            "is expired or not yet valid for the member",
            "check the member's clock, and the dates of the CAs",
        )
    };
    let [from, until, now] =
        [*validity.start(), *validity.end(), now].map(humantime::format_rfc3339_seconds);
    format!(
        "the certificate of --cert {problem}: it is valid from {from} until {until}, and it is now {now}; {remedy}"
    )
}

fn describe_tls(error: &rustls::Error) -> String {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, HandshakeFailure, UnknownCA,
    };
    match error {
        rustls::Error::InvalidCertificate(error) => describe_certificate(error),
        rustls::Error::AlertReceived(
            alert @ (BadCertificate | CertificateExpired | CertificateRequired | UnknownCA),
        ) => format!(
            "the member requires a valid client certificate (TLS alert {alert:?}); pass --cert and --key with one that its --trusted-ca-file signed"
        ),
        rustls::Error::AlertReceived(HandshakeFailure) => format!(
            "the member rejected the TLS handshake; check whether it needs --cert and --key, that its --cipher-suites include ECDHE with AES-GCM or ChaCha20, and that its key is {SUPPORTED_KEYS}"
        ),
        error => format!("{error}; {CHECK_URL}"),
    }
}

fn describe_certificate(error: &CertificateError) -> String {
    let date = |time: &UnixTime| {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
    };
    let problem = match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA; pass the members' CA or self-signed certificates with --cacert (kubeadm: /etc/kubernetes/pki/etcd/ca.crt), or accept any server with --insecure-skip-tls-verify".to_owned()
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}; renew it", date(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}; check the clocks", date(not_before))
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not valid for {}; use one of its subject alternative names in --endpoints: [{}]",
            expected.to_str(),
            presented.join(", ")
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => format!(
            "is signed with {}, which is not supported; reissue it, or pass the certificate itself with --cacert",
            algorithm_name(signature_algorithm_id)
        ),
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { signature_algorithm_id, public_key_algorithm_id } => format!(
            "is signed with {} by a key of type {}, which is not supported; reissue it, or pass the certificate itself with --cacert",
            algorithm_name(signature_algorithm_id),
            algorithm_name(public_key_algorithm_id)
        ),
        CertificateError::Other(error) => format!("was rejected: {error}"),
        error => format!("was rejected: {error}"),
    };
    format!("the member's certificate {problem}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dates_of_a_rejected_client_certificate_are_blamed_only_if_they_explain_it() {
        let now = SystemTime::now();
        let hour = Duration::from_secs(3600);
        let past = now - 2 * hour..=now - hour;
        let current = now - hour..=now + hour;
        let future = now + hour..=now + 2 * hour;
        for (alert, validity, expected) in [
            (AlertDescription::CertificateExpired, &past, "has expired"),
            (
                AlertDescription::CertificateExpired,
                &future,
                "is not yet valid",
            ),
            (
                AlertDescription::CertificateExpired,
                &current,
                "the member's clock",
            ),
            (AlertDescription::BadCertificate, &past, "has expired"),
            (
                AlertDescription::BadCertificate,
                &current,
                "--trusted-ca-file signed",
            ),
            (
                AlertDescription::UnknownCA,
                &past,
                "--trusted-ca-file signed",
            ),
        ] {
            let failure = ConnectionFailure::Tls(rustls::Error::AlertReceived(alert));
            let text = failure.with_client_validity(Some(validity)).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
