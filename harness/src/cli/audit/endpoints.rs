//! Queries the version of a running cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use install::parse_version;
use runner::system::usage::usage;
use semver::Version;
use serde::Deserialize;
use ureq::Agent;
use ureq::tls::{Certificate, ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Client TLS flags, named as in etcdctl.
#[derive(Debug, clap::Args)]
pub(super) struct Tls {
    /// CA certificate for verifying the members, if the system does not trust their CA.
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    cacert: Option<PathBuf>,
    /// Client certificate.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

/// Queries each member's version, and returns the distinct versions in order.
pub(super) fn versions(urls: &[String], tls: &Tls) -> anyhow::Result<Vec<Version>> {
    let agent = tls.agent()?;
    let mut versions = Vec::new();
    for url in urls {
        let version = version(&agent, url)?;
        if !versions.contains(&version) {
            versions.push(version);
        }
    }
    versions.sort();
    Ok(versions)
}

fn version(agent: &Agent, url: &str) -> anyhow::Result<Version> {
    #[derive(Deserialize)]
    struct VersionResponse {
        etcdserver: String,
    }
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return Err(usage(format!(
            "--endpoints {url}: expected a member's client URL, for example http://127.0.0.1:2379"
        )));
    }
    let address = format!("{}/version", url.trim_end_matches('/'));
    let ask = || {
        let response = agent.get(&address).call()?.body_mut().read_to_string()?;
        let response: VersionResponse = serde_json::from_str(&response)?;
        parse_version(&response.etcdserver).map_err(anyhow::Error::msg)
    };
    ask().map_err(|error| {
        usage(format!(
            "{address}: {error}; is that the client URL of a member, and does it need --cacert, --cert and --key?"
        ))
    })
}

impl Tls {
    fn agent(&self) -> anyhow::Result<Agent> {
        let mut tls = TlsConfig::builder().root_certs(match &self.cacert {
            Some(file) => RootCerts::new_with_certs(&certificates(file)?),
            None => RootCerts::PlatformVerifier,
        });
        if let (Some(cert), Some(key)) = (&self.cert, &self.key) {
            let private = PrivateKey::from_pem(&read(key)?)
                .map_err(|error| usage(format!("--key {}: {error}", key.display())))?;
            let client = ClientCert::new_with_certs(&certificates(cert)?, private);
            tls = tls.client_cert(Some(client));
        }
        let config = Agent::config_builder().timeout_global(Some(RESPONSE_TIMEOUT));
        Ok(config.tls_config(tls.build()).build().new_agent())
    }
}

fn certificates(file: &Path) -> anyhow::Result<Vec<Certificate<'static>>> {
    let text = read(file)?;
    let items = parse_pem(&text).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
    let (certificates, file) = (Vec::from_iter(items), file.display());
    if certificates.is_empty() {
        Err(usage(format!("{file} has no certificate in PEM form")))
    } else {
        Ok(certificates)
    }
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| usage(format!("cannot read {}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// Starts a server that responds to each connection with the next of these bodies. Returns its URL.
    fn serve(bodies: &'static [&'static str]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for body in bodies {
                let mut stream = listener.accept().unwrap().0;
                let asked = stream.read(&mut [0; 1024]).unwrap();
                assert!(asked > 0);
                let length = body.len();
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
                stream.write_all((head + body).as_bytes()).unwrap();
            }
        });
        url
    }

    #[test]
    fn members_are_asked_for_their_version() {
        let tls = Tls {
            cacert: None,
            cert: None,
            key: None,
        };
        let new = serve(&[r#"{"etcdserver":"3.6.4","etcdcluster":"3.5.0"}"#]);
        let old = serve(&[r#"{"etcdserver":"3.5.12"}"#]);
        let found = versions(&[new, old], &tls).unwrap();
        assert_eq!(found, [Version::new(3, 5, 12), Version::new(3, 6, 4)]);
        for url in ["127.0.0.1:2379".to_owned(), serve(&["hello"])] {
            let error = versions(&[url], &tls).unwrap_err().to_string();
            assert!(error.contains("client URL"), "{error}");
        }
    }
}
