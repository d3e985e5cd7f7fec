//! Downloads from a mirror that needs a password and is behind a proxy.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use super::*;

#[test]
fn a_proxy_forwards_a_download_despite_a_dropped_connection_and_no_password_is_kept() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("http://gate:secret@{}", listener.local_addr().unwrap());
    let archive = archive("3.9.1", &etcd_script("3.9.1"));
    let sums = format!("{}  {}\n", sha256(&archive), archive_name("3.9.1"));
    let server = thread::spawn(move || {
        [None, Some(sums.into_bytes()), Some(archive)].map(|body| {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            if let Some(body) = body {
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
                    body.len()
                )
                .unwrap();
                stream.write_all(&body).unwrap();
            }
            head
        })
    });
    let home = TempDir::new().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
        .args(["etcd", "install", "3.9.1", "--from", "archive"])
        .env_clear()
        .env("XDG_CACHE_HOME", home.path())
        .env(BASE_URL_VARIABLE, "http://me:secret@127.0.0.1:1")
        .env("http_proxy", proxy)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("retrying"));
    let manifest =
        fs::read_to_string(home.path().join("gauntlet/etcd/3.9.1/install.json")).unwrap();
    assert!(!format!("{output:?}{manifest}").contains("secret"));
    let [_, head, _] = server.join().unwrap();
    for line in [
        "GET http://127.0.0.1:1/v3.9.1/SHA256SUMS HTTP/1.1",
        "host: 127.0.0.1:1",
        "authorization: Basic bWU6c2VjcmV0",
        "proxy-authorization: Basic Z2F0ZTpzZWNyZXQ=",
    ] {
        assert!(head.iter().any(|sent| sent == line), "{line}: {head:?}");
    }
}

#[test]
fn a_password_follows_a_redirect_only_to_the_same_server() {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [own, other] = listeners
        .each_ref()
        .map(|listener| listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        let hops = [
            (0, Some(own)),
            (0, Some(other)),
            (1, Some(other)),
            (1, None),
        ];
        hops.map(|(listener, next)| {
            let (mut stream, _) = listeners[listener].accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let status = match next {
                Some(next) => format!("302 Found\r\nLocation: http://{next}/moved"),
                None => "404 Not Found".to_owned(),
            };
            write!(
                stream,
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
            )
            .unwrap();
            head.iter()
                .any(|line| line.starts_with("authorization:") || line.starts_with("referer:"))
        })
    });
    let home = TempDir::new().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
        .args(["etcd", "install", "3.9.1", "--from", "archive"])
        .env_clear()
        .env("XDG_CACHE_HOME", home.path())
        .env(BASE_URL_VARIABLE, format!("http://me:secret@{own}"))
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("HTTP 404"),
        "{output:?}"
    );
    assert_eq!(server.join().unwrap(), [true, true, false, false]);
}

/// Serves a release over TLS with a self-signed certificate. Returns the base URL and the certificate.
fn tls_mirror(name: &str, is_ca: rcgen::IsCa) -> (String, String) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = is_ca;
    let certificate = params.self_signed(&key).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let config = rustls::ServerConfig::builder_with_provider(install::http::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], key);
    let config = std::sync::Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let archive = archive("3.9.1", &etcd_script("3.9.1"));
        let sums = format!("{}  {}\n", sha256(&archive), archive_name("3.9.1"));
        for (stream, body) in listener.incoming().zip([sums.into_bytes(), archive]) {
            let connection = rustls::ServerConnection::new(config.clone()).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, stream.unwrap());
            let mut lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
            if lines.any(|line| line.is_empty()) {
                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n"
                )
                .unwrap();
                stream.write_all(&body).unwrap();
            }
        }
    });
    (url, certificate.pem())
}

#[test]
fn a_setting_that_works_with_curl_works_or_gets_advice() {
    let leaf = || rcgen::IsCa::NoCa;
    let ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let local = "127.0.0.1";
    for (name, is_ca, variable, value, expected) in [
        (local, leaf(), "CURL_CA_BUNDLE", "ca.pem", "installed from"),
        (local, leaf(), "CURL_CA_BUNDLE", "no.pem", "unset CURL_CA"),
        (local, ca, "SSL_CERT_FILE", "ca.pem", "CA:FALSE"),
        (
            "b.test",
            leaf(),
            "SSL_CERT_FILE",
            "ca.pem",
            "subjectAltName",
        ),
        (
            local,
            leaf(),
            "https_proxy",
            "me:secret@127.0.0.1:1",
            "check http_proxy",
        ),
        (
            local,
            leaf(),
            "https_proxy",
            "me:a secret@127.0.0.1:1",
            "percent-encode",
        ),
        (
            local,
            leaf(),
            "ALL_PROXY",
            "ftp://me:secret@127.0.0.1:1",
            "ALL_PROXY is not a valid URL",
        ),
    ] {
        let (url, certificate) = tls_mirror(name, is_ca);
        let home = TempDir::new().unwrap();
        fs::write(home.path().join("ca.pem"), certificate).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
            .args(["etcd", "install", "3.9.1", "--from", "archive"])
            .current_dir(home.path())
            .env_clear()
            .env("XDG_CACHE_HOME", home.path())
            .env(BASE_URL_VARIABLE, url)
            .env(variable, value)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(printed.contains(expected), "{variable}={value}: {printed}");
        assert!(!printed.contains("secret"), "{printed}");
    }
}
