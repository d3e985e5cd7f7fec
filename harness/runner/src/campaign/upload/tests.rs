use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use checker::verdict::Exit;

use super::*;

struct Request {
    /// The request line and the headers, in lower case.
    head: String,
    body: Vec<u8>,
}

impl Request {
    fn target(&self) -> &str {
        let rest = self.head.strip_prefix("put ").expect("a PUT");
        rest.split(' ').next().unwrap()
    }
}

/// A server on loopback that responds with these statuses in turn. Returns its URL and the requests.
fn serve(statuses: &[u16]) -> (String, mpsc::Receiver<Request>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    let statuses = statuses.to_vec();
    std::thread::spawn(move || {
        for status in statuses {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).unwrap() > 2 {}
            let head = head.to_lowercase();
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap().parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            sender.send(Request { head, body }).unwrap();
            let headers = "location: /moved\r\ncontent-length: 0\r\nconnection: close";
            let response = format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n");
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    (url, requests)
}

fn uploader(options: &UploadOptions) -> Uploader {
    Uploader {
        first_pause: Duration::from_millis(5),
        ..Uploader::new(options, None).unwrap()
    }
}

fn to_url(url: &str) -> UploadOptions {
    UploadOptions {
        url: Some(url.into()),
        ..UploadOptions::default()
    }
}

fn to_command(line: &str) -> UploadOptions {
    UploadOptions {
        command: Some(line.into()),
        ..UploadOptions::default()
    }
}

fn finding(root: &Path, name: &str) -> PathBuf {
    let dir = root.join("finds").join(name);
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("README.md"), name).unwrap();
    dir
}

fn files_in(archive: &[u8]) -> Vec<String> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(archive));
    let entries = archive.entries().unwrap().map(Result::unwrap);
    let files = entries.filter(|entry| entry.header().entry_type().is_file());
    Vec::from_iter(files.map(|entry| entry.path().unwrap().display().to_string()))
}

#[test]
fn each_directory_gets_its_own_object_under_a_prefix() {
    let root = tempfile::tempdir().unwrap();
    let (url, requests) = serve(&[201, 200]);
    let mut uploader = uploader(&to_url(&format!("{url}/night/?sig=abc")));
    for name in ["a", "b"] {
        uploader.send(&finding(root.path(), name), "same label?");
    }
    uploader.finish().unwrap();
    let requests = Vec::from_iter(requests.try_iter());
    assert_ne!(requests[0].target(), requests[1].target());
    for (request, file) in requests.iter().zip(["a/README.md", "b/README.md"]) {
        let (target, head) = (request.target(), &request.head);
        assert!(target.starts_with("/night/same-label-"), "{target}");
        assert!(target.ends_with(".tar.gz?sig=abc"), "{target}");
        assert!(head.contains("x-ms-blob-type: blockblob"), "{head}");
        assert!(!head.contains("content-type"), "{head}");
        assert_eq!(files_in(&request.body), [file]);
    }
}

#[test]
fn a_single_object_keeps_every_directory() {
    let root = tempfile::tempdir().unwrap();
    let (url, requests) = serve(&[200, 200]);
    let mut uploader = uploader(&to_url(&format!("{url}/all.tar.gz?sig=abc/")));
    for name in ["a", "b"] {
        uploader.send(&finding(root.path(), name), name);
    }
    uploader.finish().unwrap();
    let last = requests.try_iter().last().unwrap();
    assert_eq!(last.target(), "/all.tar.gz?sig=abc/");
    let both = ["finds/a/README.md", "finds/b/README.md"];
    assert_eq!(files_in(&last.body), both);
}

#[test]
fn a_failure_is_retried_under_the_same_name_and_a_308_is_followed() {
    let root = tempfile::tempdir().unwrap();
    let (url, requests) = serve(&[500, 429, 308, 200]);
    let mut uploader = uploader(&to_url(&format!("{url}/")));
    uploader.send(&finding(root.path(), "a"), "a");
    uploader.finish().unwrap();
    let requests = Vec::from_iter(requests.try_iter());
    assert_eq!(requests[0].target(), requests[2].target());
    assert_eq!(requests[3].target(), "/moved");
    assert_eq!(files_in(&requests[3].body), ["a/README.md"]);
}

#[test]
fn an_upload_that_keeps_failing_is_an_error_without_the_signature() {
    let root = tempfile::tempdir().unwrap();
    for status in [301, 303, 403, 502] {
        let (url, requests) = serve(&[status; 1 + FINAL_ATTEMPTS as usize]);
        let mut uploader = uploader(&to_url(&format!("{url}/x?sig=hidden")));
        uploader.send(&finding(root.path(), "a"), "a");
        let error = uploader.finish().unwrap_err().to_string();
        assert!(
            error.contains(&format!("responded with {status}")),
            "{error}"
        );
        assert!(!error.contains("hidden"), "{error}");
        let targets = Vec::from_iter(requests.try_iter().map(|put| put.target().to_owned()));
        assert_eq!(targets, ["/x?sig=hidden"; 5]);
    }
}

#[test]
fn invalid_urls_are_rejected_without_being_printed() {
    for url in [
        "127.0.0.1/x?sig=hidden",
        "s3://bucket/hidden",
        "127.0.0.1/hidden?next=http://x",
        "https:///hidden",
        "https://127.0.0.1:port/hidden",
        "https://127.0.0.1/a b?sig=hidden",
        "",
    ] {
        let error = Uploader::new(&to_url(url), None).err().expect(url);
        assert_eq!(
            crate::campaign::exit_code::exit_of(&error),
            Exit::Usage,
            "{url}"
        );
        assert!(!causes(&error).contains("hidden"), "{url}");
    }
    assert!(Uploader::new(&to_command(" "), None).is_err());
}

#[test]
fn a_command_gets_the_file_and_a_plain_name_and_is_retried() {
    let root = tempfile::tempdir().unwrap();
    let bucket = root.path().join("bucket");
    let line = format!(
        r#"if mkdir '{0}' 2>/dev/null; then exit 1; fi; cp "$GAUNTLET_UPLOAD_FILE" '{0}'/"$GAUNTLET_UPLOAD_NAME""#,
        bucket.display()
    );
    let mut uploader = uploader(&to_command(&line));
    uploader.send(&finding(root.path(), "it's $(x)"), "-it's $(x)");
    uploader.finish().unwrap();
    let stored = Vec::from_iter(std::fs::read_dir(bucket).unwrap().map(Result::unwrap));
    assert_eq!(stored.len(), 1);
    assert!(
        stored[0]
            .file_name()
            .to_string_lossy()
            .starts_with("it-s-x-2")
    );
    let archive = std::fs::read(stored[0].path()).unwrap();
    assert_eq!(files_in(&archive), ["it's $(x)/README.md"]);
}

#[test]
fn a_command_that_fails_or_hangs_fails_the_upload() {
    let root = tempfile::tempdir().unwrap();
    for (line, limit_ms, expected) in [
        ("exit 3 # hidden", 60_000, "exit status: 3"),
        ("sleep 600; true", 50, "was killed after 50ms"),
    ] {
        let mut uploader = uploader(&UploadOptions {
            timeout: Some(Duration::from_millis(limit_ms)),
            ..to_command(line)
        });
        uploader.send(&finding(root.path(), "a"), "a");
        let error = uploader.finish().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains("hidden"), "{error}");
    }
}
