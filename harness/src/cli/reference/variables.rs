//! The table of environment variables.

use std::fs;

use super::{root, table};

/// Names separated by spaces, and their meaning.
type Row = (&'static str, &'static str);

/// The sections of the page: a heading, an introduction and rows.
#[rustfmt::skip]
const SECTIONS: &[(&str, &str, &[Row])] = &[
    ("Installing etcd", "", &[
        ("GAUNTLET_ETCD_BASE_URL", "a mirror of etcd's release archives"),
        ("http_proxy HTTP_PROXY https_proxy HTTPS_PROXY all_proxy ALL_PROXY no_proxy NO_PROXY", "the [proxy](../etcd-builds.md#mirrors-and-proxies) for downloads and uploads"),
        ("CURL_CA_BUNDLE", "a PEM file of further CAs to trust in downloads and uploads"),
        ("XDG_CACHE_HOME HOME", "releases are installed in `$XDG_CACHE_HOME/gauntlet/etcd`, by default in `~/.cache/gauntlet/etcd`; `gauntlet-executable.sha256` beside `gauntlet` caches the checksum of the embedded store"),
        ("PATH", "where commands are found, such as `go` and those of a `cmd:` store"),
    ]),
    ("Runs", "", &[
        ("GAUNTLET_SEGMENT_SIZE", "the size of a full segment of a [long run](../long-runs.md), which determines gauntlet's memory (default: `32MiB`); if set, it also applies in the first 20 s"),
        ("GAUNTLET_SEGMENT_BUDGET", "the disk space for sealed segments (default: `256MiB`); the newest and the first that does not hold are always kept, and deleted ones remain as summaries"),
        ("TMPDIR", "the directory for temporary files, such as unpacked archives"),
        ("NO_COLOR TERM", "output has no colours if `NO_COLOR` is not empty, or if `TERM` is unset or `dumb`"),
        ("GOFAIL_FAILPOINTS GOFAIL_HTTP", "for `gauntlet store`, as in gofail: the failpoints to enable at the start, and the address of their HTTP interface"),
    ]),
    ("Connecting to a running cluster", "`run`, `audit` and `inspect` read etcdctl's variables.", &[
        ("ETCDCTL_ENDPOINTS", "`--endpoints`, separated by commas; ignored by `run`, and if you pass files or a version"),
        ("ETCDCTL_CACERT", "`--cacert`: CAs, or the members' own certificates; without it, the system's CAs are trusted"),
        ("ETCDCTL_CERT ETCDCTL_KEY", "`--cert` and `--key`: PEM files; the key is unencrypted, in PKCS #1, PKCS #8 or SEC 1 format"),
        ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "`--insecure-skip-tls-verify`: accepts any certificate, so a server that poses as a member gets your password"),
        ("ETCDCTL_INSECURE_TRANSPORT", "`--insecure-transport`: `false` selects TLS without another TLS flag"),
        ("ETCDCTL_USER ETCDCTL_PASSWORD", "`--user` and `--password`; `NAME:PASSWORD` works too"),
    ]),
    ("CI systems", "`--shard auto/N` reads the job's index, and exits with 64 if the system's total is not N.", &[
        ("JOB_COMPLETION_INDEX", "the index in a Kubernetes Indexed Job, which has no variable for the total"),
        ("CI_NODE_INDEX CI_NODE_TOTAL", "the index and total in GitLab"),
        ("BUILDKITE_PARALLEL_JOB BUILDKITE_PARALLEL_JOB_COUNT", "the index and total in Buildkite"),
        ("CIRCLE_NODE_INDEX CIRCLE_NODE_TOTAL", "the index and total in CircleCI"),
        ("GITHUB_ACTIONS", "if set, `ci` prints annotations for GitHub"),
        ("GITHUB_STEP_SUMMARY", "a file to which `ci` appends its summary"),
    ]),
    ("Set by gauntlet", "[`gauntlet test`](../clients.md) and `--upload-command` set these for your command.", &[
        ("ETCD_ENDPOINTS ETCDCTL_ENDPOINTS", "the members' client URLs, separated by commas"),
        ("ETCD_USERNAME ETCD_PASSWORD ETCDCTL_USER", "root's credentials, if the scenario has `[auth]`"),
        ("GAUNTLET_CONTROL", "the URL for requesting faults, which `gauntlet fault` reads"),
        ("TEST_ASSET_ETCD", "with `--envtest`: the replacement for `etcd`, which is also first in `PATH`"),
        ("GAUNTLET_UPLOAD_FILE GAUNTLET_UPLOAD_NAME", "the path of the archive to upload, and its unique file name"),
    ]),
];

/// Variables that only gauntlet's own build, tests and child processes use.
const INTERNAL: &str = "CARGO_CFG_TARGET_OS CARGO_MANIFEST_DIR ETCD ETCDCTL_API GAUNTLET_COMMIT GAUNTLET_CORPUS GAUNTLET_THOROUGH PROFILE \
    GAUNTLET_STORE_HARM GAUNTLET_STORE_SERVE_ALONE GAUNTLET_WRAPPED INSTA_UPDATE ORACLE_RELEASES";

pub(super) fn page() -> Vec<String> {
    let mut blocks = vec!["# Environment variables".to_owned()];
    for (heading, introduction, rows) in SECTIONS {
        blocks.push(format!("## {heading}"));
        blocks.extend((!introduction.is_empty()).then(|| (*introduction).to_owned()));
        let rows = rows.iter().map(|(names, meaning)| {
            [
                format!("`{}`", names.replace(' ', "`, `")),
                (*meaning).to_owned(),
            ]
        });
        blocks.push(table(["variable", "meaning"], rows));
    }
    blocks
}

/// The variables that Rust code reads by a literal name, or names with one of gauntlet's or etcdctl's prefixes.
fn named_variables(code: &str) -> impl Iterator<Item = &str> {
    code.match_indices('"').filter_map(|(quote, _)| {
        let (before, after) = (&code[..quote], &code[quote + 1..]);
        let rest = after.trim_start_matches(|c: char| c.is_ascii_uppercase() || c == '_');
        let name = &after[..after.len() - rest.len()];
        let is_variable = before.ends_with("env::var(")
            || before.ends_with("env::var_os(")
            || name.starts_with("GAUNTLET_")
            || name.starts_with("ETCDCTL_");
        (is_variable && rest.starts_with('"')).then_some(name)
    })
}

#[test]
fn every_variable_that_the_sources_read_is_listed() {
    let rows = SECTIONS.iter().flat_map(|(_, _, rows)| *rows);
    let names = rows.map(|(names, _)| *names).chain([INTERNAL]);
    let listed = Vec::from_iter(names.flat_map(str::split_whitespace));
    let (mut pending, mut unlisted) = (vec![root().canonicalize().unwrap()], Vec::new());
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let (path, name) = (
                entry.path(),
                entry.file_name().to_string_lossy().into_owned(),
            );
            let skipped = ["target", "runs", "tests", "tests.rs", "benches", "examples"];
            if name.starts_with('.') || skipped.contains(&name.as_str()) {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                pending.push(path);
            } else if name.ends_with(".rs") {
                let code = fs::read_to_string(&path).unwrap();
                let missing = named_variables(&code).filter(|name| {
                    !name.ends_with('_') && !name.is_empty() && !listed.contains(name)
                });
                unlisted.extend(missing.map(|name| format!("{name} in {}", path.display())));
            }
        }
    }
    assert!(unlisted.is_empty(), "{unlisted:#?}");
}
