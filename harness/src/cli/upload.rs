//! Uploads directories, each by one HTTP PUT.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use ureq::Agent;

/// How long one may take.
const WITHIN: Duration = Duration::from_secs(300);

/// Puts a directory, as a `.tar.gz` of its name. A URL that ends in a `/` is a place for many; any other is that of one
/// object, as a signed one is.
pub(super) fn put(url: &str, dir: &Path) -> anyhow::Result<()> {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let target = match url.ends_with('/') {
        true => format!("{url}{name}.tar.gz"),
        false => url.to_owned(),
    };
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    archive.follow_symlinks(false);
    archive.append_dir_all(name.as_ref(), dir)?;
    let bytes = archive.into_inner()?.finish()?;
    let agent: Agent = Agent::config_builder()
        .timeout_global(Some(WITHIN))
        .build()
        .into();
    // The address may be signed: it is a secret.
    agent
        .put(&target)
        .content_type("application/gzip")
        .send(&bytes[..])
        .with_context(|| format!("--upload: {name} was not taken"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_directory_is_put_as_one_archive() {
        let dir = tempfile::tempdir().unwrap();
        let find = dir.path().join("a-find");
        std::fs::create_dir(&find).unwrap();
        std::fs::write(find.join("README.md"), "seen").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/finds/", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            let mut chunk = [0; 4096];
            let is_whole = |request: &[u8]| {
                let text = String::from_utf8_lossy(request).to_lowercase();
                let (head, _) = text.split_once("\r\n\r\n")?;
                let length = head.split("content-length: ").nth(1)?.lines().next()?;
                let length: usize = length.trim().parse().ok()?;
                let body = request.windows(4).position(|four| four == b"\r\n\r\n")? + 4;
                (request.len() >= body + length).then_some(body)
            };
            let body = loop {
                let read = stream.read(&mut chunk).unwrap();
                request.extend_from_slice(&chunk[..read]);
                if let Some(body) = is_whole(&request) {
                    break body;
                }
            };
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .unwrap();
            (request[..30].to_vec(), request[body..].to_vec())
        });
        put(&url, &find).unwrap();
        let (line, body) = server.join().unwrap();
        assert!(line.starts_with(b"PUT /finds/a-find.tar.gz "));
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&body[..]));
        let names = archive.entries().unwrap().map(|entry| {
            let entry = entry.unwrap();
            entry.path().unwrap().display().to_string()
        });
        assert!(names.into_iter().any(|name| name == "a-find/README.md"));
        assert!(put(&url, &find).is_err(), "nobody listens any more");
    }
}
