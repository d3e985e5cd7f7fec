//! Finds etcd versions in pasted text: image references, package names, and the output of `etcd --version`,
//! `/version` or `etcdctl endpoint status`.

use std::ops::Range;

use semver::{Prerelease, Version};

use crate::audit::is_etcd;

/// Labels that mark a version in pasted text as something other than the server's release. They are written without
/// spaces and punctuation.
const OTHER_LABELS: [&str; 7] = [
    "etcdcluster",
    "clusterversion",
    "storage",
    "storageversion",
    "targetversion",
    "kustomizeversion",
    "apiversion",
];
const CLIENT_LABELS: [&str; 2] = ["etcdctlversion", "etcdutlversion"];

/// How likely a version in the text is to be etcd's, most likely first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    /// The version is labelled as etcd's, or is a number that an etcd release can have.
    Etcd,
    /// The version cannot be etcd's. The audit suggests which product it may belong to.
    OtherProduct,
    Client,
    OtherImage,
}

/// The distinct versions in `text`, oldest first, or a message that says what to pass instead. Never empty.
///
/// Suffixes of rebuilds, such as `-0`, `-k3s1` or `-debian-12-r5`, are dropped; etcd's own pre-release suffixes are kept.
pub(crate) fn versions_in(text: &str) -> Result<Vec<Version>, String> {
    let found = Vec::from_iter(text.lines().flat_map(versions_in_line));
    let best = found.iter().map(|(relevance, _)| *relevance).min();
    let advice = match best {
        Some(Relevance::Etcd | Relevance::OtherProduct) => {
            let relevant = found.into_iter().filter(|found| Some(found.0) == best);
            let mut versions = Vec::from_iter(relevant.map(|(_, version)| version));
            versions.sort();
            versions.dedup();
            return Ok(versions);
        }
        Some(Relevance::Client) => {
            "has the client's version, which can differ from the server's: pass the output of `etcd --version` or `etcdctl endpoint status`"
        }
        Some(Relevance::OtherImage) => {
            "is not an etcd image: if it contains etcd, pass that version, such as 3.5.12"
        }
        None => {
            "has no full etcd version: pass three numbers such as 3.5.12, an image with such a tag, the output of `etcd --version`, or the path of a binary"
        }
    };
    let start: String = text.trim().chars().take(80).collect();
    Err(format!("{start:?} {advice}"))
}

fn versions_in_line(line: &str) -> Vec<(Relevance, Version)> {
    let mut found = Vec::new();
    let mut previous_end = 0;
    for (place, mut version) in three_part_numbers(line) {
        let before = line[previous_end..place.start].to_ascii_lowercase();
        let before = before.strip_suffix('v').unwrap_or(&before);
        let is_suffix = previous_end > 0 && !before.contains([' ', '\t', ',', ';', '"', '/', '|']);
        previous_end = place.end;
        // For example `go1.22.7`, or the second number in `3.5.9-1.2.3`.
        let is_in_word = before.ends_with(|c: char| c.is_ascii_alphanumeric());
        if is_suffix || (is_in_word && !before.ends_with("etcd")) {
            continue;
        }
        let label: String = before.chars().filter(char::is_ascii_alphabetic).collect();
        if OTHER_LABELS.iter().any(|other| label.ends_with(other)) {
            continue;
        }
        let word = before.rsplit([' ', '\t', '"']).next().unwrap_or_default();
        let is_image = word.ends_with(':') && word.contains('/');
        let relevance = if CLIENT_LABELS.iter().any(|client| label.ends_with(client)) {
            Relevance::Client
        } else if !is_etcd(&version) {
            Relevance::OtherProduct
        } else if is_image && !word.contains("etcd") {
            Relevance::OtherImage
        } else {
            Relevance::Etcd
        };
        version.pre = pre_release(&line[place.end..]).unwrap_or_default();
        found.push((relevance, version));
    }
    // In a row of `etcdctl endpoint status`, the storage and downgrade versions follow the release.
    let mut cells = line.split(['|', ',']).map(str::trim);
    if cells.any(|cell| matches!(cell, "true" | "false")) {
        found.truncate(1);
    }
    found
}

/// Finds numbers such as `3.5.12`, but not IP addresses.
fn three_part_numbers(line: &str) -> Vec<(Range<usize>, Version)> {
    let is_part = |c: char| c.is_ascii_digit() || c == '.';
    let mut numbers = Vec::new();
    let mut end = 0;
    while let Some(offset) = line[end..].find(|c: char| c.is_ascii_digit()) {
        let start = end + offset;
        let run = line[start..].split(|c| !is_part(c)).next();
        let run = run.unwrap_or_default().trim_end_matches('.');
        end = start + run.len();
        if let Ok(version) = Version::parse(run) {
            numbers.push((start..end, version));
        }
    }
    numbers
}

/// Reads a suffix such as `-rc.1` or Debian's `~rc1`.
fn pre_release(suffix: &str) -> Option<Prerelease> {
    let suffix = suffix.strip_prefix(['-', '~'])?;
    let mut parts = suffix.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
    let part = parts.next()?.trim_end_matches('.');
    let stage = part.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    matches!(stage, "alpha" | "beta" | "rc" | "pre").then(|| Prerelease::new(part).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_in_what_people_paste() {
        for (text, expected) in [
            (" v3.5.9.\r\n", "3.5.9"),
            ("3.5.10-0", "3.5.10"),
            ("v3.5.7-k3s1", "3.5.7"),
            ("3.5.21-debian-12-r5", "3.5.21"),
            ("1:3.4.23-4+deb12u1", "3.4.23"),
            ("etcd-3.5.9-1.2.3.el9.x86_64", "3.5.9"),
            ("etcd-v3.6.1-linux-amd64.tar.gz", "3.6.1"),
            ("10.3.5.1:5000/k8s/etcd:3.5.6-0@sha256:0a1b", "3.5.6"),
            ("vendor/hardened-etcd:v3.5.13-k3s1-build2024", "3.5.13"),
            ("mirror/etcd:v3.6.0-rc.4-arm64", "3.6.0-rc.4"),
            (
                "mirror/pause:3.4.1\nmirror/etcd:3.4.13-0\nmirror/coredns:v1.8.0",
                "3.4.13",
            ),
            (
                "etcd Version: 3.5.4\nGit SHA: 08407ff\nGo Version: go1.16.15",
                "3.5.4",
            ),
            (
                "etcd Version: 3.5.4 Git SHA: 08407ff Go Version: go1.16.15",
                "3.5.4",
            ),
            (
                r#"{"etcdserver":"3.6.4","etcdcluster":"3.5.0","storage":"3.5.0"}"#,
                "3.6.4",
            ),
            (r#"{"version":"3.6.4","storageVersion":"3.6.0"}"#, "3.6.4"),
            (
                "| 3.5.1.2:2379 | 8e9e | 3.6.4 | 3.6.0 | 25 kB | true | false |",
                "3.6.4",
            ),
            (
                "a:1, 8e, 3.5.9, 2.1 GB, true\nb:1, 9f, 3.4.3, 2.1 GB, false",
                "3.4.3 3.5.9",
            ),
            ("3.6.4,3.5.9 3.6.4", "3.5.9 3.6.4"),
            ("Kubernetes v1.31.2, etcd 3.5.15", "3.5.15"),
            ("v1.31.2+rke2r1", "1.31.2"),
            (
                "Kustomize Version: v5.4.2\nServer Version: v1.31.2",
                "1.31.2",
            ),
        ] {
            let found = versions_in(text).unwrap();
            let found = Vec::from_iter(found.iter().map(ToString::to_string));
            assert_eq!(found.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn text_without_a_server_version_is_rejected_with_advice() {
        for (text, expected) in [
            ("3.5", "three numbers"),
            ("", "three numbers"),
            ("mirror/etcd:latest", "three numbers"),
            ("3.5.1.2:2379", "three numbers"),
            (
                "etcdctl version: 3.5.9\nAPI version: 3.5",
                "client's version",
            ),
            ("mirror/pause:3.4.1", "not an etcd image"),
        ] {
            let error = versions_in(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
