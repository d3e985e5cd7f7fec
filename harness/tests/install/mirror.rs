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
    assert!(String::from_utf8_lossy(&output.stderr).contains("check http_proxy"));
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
