//! Handshakes with an in-memory server, in TLS 1.2 and 1.3.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, NameConstraints, date_time_ymd,
};
use rustls::ServerConfig;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::connect::failure::ConnectionFailure;

const HOST: &str = "etcd.test";
const UNTRUSTED: &str = "not signed by a trusted CA";

type Edit = fn(&mut CertificateParams);

struct Identity {
    pem: String,
    chain: Vec<CertificateDer<'static>>,
    params: CertificateParams,
    key: KeyPair,
}

/// Creates a certificate for [`HOST`] that is marked as a CA. Without an issuer, it is self-signed.
fn issue(name: &str, issuer: Option<&Identity>, edit: Edit) -> Identity {
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    edit(&mut params);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let signer = issuer.map_or((&params, &key), |issuer| (&issuer.params, &issuer.key));
    let certificate = params
        .signed_by(&key, &Issuer::from_params(signer.0, signer.1))
        .unwrap();
    let mut chain = vec![certificate.der().clone()];
    chain.extend(issuer.iter().flat_map(|issuer| issuer.chain.clone()));
    Identity {
        pem: certificate.pem(),
        chain,
        params,
        key,
    }
}

/// Asserts that the result of a handshake contains `expected`. Success is "accepted".
async fn assert_handshake(
    server: &Identity,
    trusted: &Identity,
    transport: Transport,
    expected: &str,
) {
    let cacert = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&cacert, &trusted.pem).unwrap();
    let options = ConnectOptions {
        cacert: Some(cacert.path().into()),
        ..ConnectOptions::default()
    };
    let key = ring::sign::any_supported_type(&server.key.serialize_der().try_into().unwrap());
    let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(
        server.chain.clone(),
        key.unwrap(),
    )));
    for version in rustls::ALL_VERSIONS {
        let config = ServerConfig::builder_with_provider(Arc::new(super::crypto_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(identity.clone());
        let client = TlsConnector::from(Arc::new(client_config(&options, transport).unwrap()));
        let (near, far) = tokio::io::duplex(1 << 16);
        let accepting = TlsAcceptor::from(Arc::new(config)).accept(far);
        let result = match tokio::join!(client.connect(HOST.try_into().unwrap(), near), accepting).0
        {
            Ok(_) => "accepted".to_owned(),
            Err(error) => ConnectionFailure::of_stream(error).to_string(),
        };
        assert!(
            result.contains(expected),
            "{version:?}: {result}, not {expected}"
        );
    }
}

#[tokio::test]
async fn dates_name_and_purpose_are_checked_however_a_certificate_is_trusted() {
    let root = issue("root", None, |_| ());
    let intermediate = issue("intermediate", Some(&root), |_| ());
    let cases: [(Edit, &str); 6] = [
        (|_| (), "accepted"),
        (|leaf| leaf.is_ca = IsCa::NoCa, "accepted"),
        (
            |leaf| leaf.not_after = date_time_ymd(2001, 2, 3),
            "expired at 2001-02-03",
        ),
        (
            |leaf| leaf.not_before = date_time_ymd(3000, 1, 1),
            "not valid before 3000",
        ),
        (
            |leaf| leaf.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 1].into())],
            "not valid for etcd.test",
        ),
        (
            |leaf| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
            "server authentication",
        ),
    ];
    for (edit, expected) in cases {
        let [own, issued] = [None, Some(&intermediate)].map(|issuer| issue("leaf", issuer, edit));
        for (server, trusted) in [(&own, &own), (&issued, &issued), (&issued, &root)] {
            assert_handshake(server, trusted, Transport::Tls, expected).await;
        }
        assert_handshake(&own, &root, Transport::UnverifiedTls, "accepted").await;
    }
}

#[tokio::test]
async fn a_chain_must_lead_to_a_trusted_key_through_cas() {
    let [root, namesake] = ["root"; 2].map(|name| issue(name, None, |_| ()));
    let user = issue("user", Some(&root), |user| user.is_ca = IsCa::ExplicitNoCa);
    let constrained = issue("team", Some(&root), |team| {
        team.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("team.test".into())],
            excluded_subtrees: Vec::new(),
        });
    });
    assert_handshake(&namesake, &root, Transport::Tls, UNTRUSTED).await;
    for (issuer, expected) in [
        (None, UNTRUSTED),
        (Some(&namesake), UNTRUSTED),
        (Some(&user), "EndEntityUsedAsCa"),
        (Some(&constrained), "NameConstraintViolation"),
    ] {
        assert_handshake(
            &issue("leaf", issuer, |_| ()),
            &root,
            Transport::Tls,
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_server_must_have_the_key_of_its_certificate() {
    let mut server = issue("leaf", None, |_| ());
    server.key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    for transport in [Transport::Tls, Transport::UnverifiedTls] {
        assert_handshake(&server, &server, transport, "not signed with its key").await;
    }
}

#[test]
fn a_damaged_certificate_is_never_accepted() {
    use rustls::client::danger::ServerCertVerifier as _;
    let root = issue("root", None, |_| ());
    let leaf = issue("leaf", Some(&root), |_| ()).chain[0].to_vec();
    let (verifier, name) = (Verifier::trusting(root.chain), HOST.try_into().unwrap());
    let now = rustls::pki_types::UnixTime::now();
    let is_accepted = |leaf: &[u8]| {
        verifier
            .verify_server_cert(&leaf.into(), &[], &name, &[], now)
            .is_ok()
    };
    assert!(is_accepted(&leaf));
    for offset in 0..leaf.len() {
        let mut damaged = leaf.clone();
        damaged[offset] ^= 0xff;
        assert!(
            !is_accepted(&damaged) && !is_accepted(&leaf[..offset]),
            "{offset}"
        );
    }
}

fn set_dns_name(leaf: &mut CertificateParams, name: &str) {
    leaf.subject_alt_names = vec![rcgen::SanType::DnsName(name.try_into().unwrap())];
}

#[tokio::test]
async fn a_wildcard_matches_exactly_the_first_label_as_in_go() {
    const WRONG_NAME: &str = "not valid for etcd.test";
    let root = issue("root", None, |_| ());
    let cases: [(Edit, &str); 7] = [
        (|leaf| set_dns_name(leaf, "*.test"), "accepted"),
        (|leaf| set_dns_name(leaf, "*.TEST"), "accepted"),
        (|leaf| set_dns_name(leaf, "*"), WRONG_NAME),
        (|leaf| set_dns_name(leaf, "*.*"), WRONG_NAME),
        (|leaf| set_dns_name(leaf, "*.other"), WRONG_NAME),
        (|leaf| set_dns_name(leaf, "e*.test"), WRONG_NAME),
        (|leaf| set_dns_name(leaf, "*.etcd.test"), WRONG_NAME),
    ];
    for (edit, expected) in cases {
        let server = issue("leaf", Some(&root), edit);
        assert_handshake(&server, &root, Transport::Tls, expected).await;
    }
}

#[tokio::test]
async fn a_wildcard_needs_a_trusted_issuer_that_may_sign_for_it() {
    let limited = issue("limited", None, |root| {
        root.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("other".into())],
            excluded_subtrees: Vec::new(),
        });
    });
    let server = issue("leaf", Some(&limited), |leaf| set_dns_name(leaf, "*.test"));
    assert_handshake(&server, &limited, Transport::Tls, "certificate").await;
    let unrelated = issue("unrelated", None, |_| ());
    assert_handshake(&server, &unrelated, Transport::Tls, UNTRUSTED).await;
}
