//! Path globs that select the files a fault applies to.

use std::path::Path;

use globset::{Error, GlobBuilder, GlobMatcher};

/// A path glob. `*` stops at a slash, as in a shell; `**` does not. A pattern without a slash matches the last path
/// component.
#[derive(Debug)]
pub struct Pattern {
    glob: GlobMatcher,
    whole: bool,
}

impl Pattern {
    pub fn new(pattern: &str) -> Result<Self, Error> {
        let glob = GlobBuilder::new(pattern).literal_separator(true).build()?;
        Ok(Self {
            glob: glob.compile_matcher(),
            whole: pattern.contains('/'),
        })
    }

    pub fn matches(&self, path: &Path) -> bool {
        match path.file_name() {
            Some(name) if !self.whole => self.glob.is_match(name),
            _ => self.glob.is_match(path),
        }
    }
}

/// A pattern for the paths of a system call.
#[derive(Debug)]
pub(crate) enum CallPattern {
    Any(Pattern),
    /// `FROM > TO`: the first and the second path, as of a rename.
    Both(Pattern, Pattern),
}

impl CallPattern {
    pub(crate) fn new(pattern: &str) -> Result<Self, Error> {
        Ok(match pattern.split_once(" > ") {
            Some((from, to)) => Self::Both(Pattern::new(from)?, Pattern::new(to)?),
            None => Self::Any(Pattern::new(pattern)?),
        })
    }

    /// The path that matches, or the second of two.
    pub(crate) fn find<'p>(&self, paths: &'p [String]) -> Option<&'p String> {
        match (self, paths) {
            (Self::Any(pattern), _) => paths.iter().find(|path| pattern.matches(path.as_ref())),
            (Self::Both(from, to), [first, second]) => {
                (from.matches(first.as_ref()) && to.matches(second.as_ref())).then_some(second)
            }
            (Self::Both(..), _) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_patterns_tell_apart_the_renames_of_one_file() {
        let install = CallPattern::new("*.snap.db > db").unwrap();
        for (paths, expected) in [
            (&["/s/7.snap.db", "/s/db"][..], Some("/s/db")),
            (&["/s/tmp1", "/s/7.snap.db"], None),
            (&["/s/db.tmp.1", "/s/db"], None),
            (&["/s/7.snap.db"], None),
        ] {
            let paths: Vec<_> = paths.iter().map(ToString::to_string).collect();
            assert_eq!(install.find(&paths).map(String::as_str), expected);
        }
    }

    #[test]
    fn plain_patterns_match_the_last_component() {
        for (pattern, path, expected) in [
            ("*.wal", "/d/member/wal/0-0.wal", true),
            ("*.wal", "/d/member/wal/0.tmp", false),
            ("db", "/d/member/snap/db", true),
            ("db", "/d/member/snap/db.tmp", false),
            ("db*", "/db/other", false),
            ("/d/**/db", "/d/member/snap/db", true),
            ("/d/*/db", "/d/member/snap/db", false),
            ("127.0.0.1:2380", "127.0.0.1:2380", true),
            ("*:2380", "[::1]:2380", true),
        ] {
            let found = Pattern::new(pattern).unwrap().matches(Path::new(path));
            assert_eq!(found, expected, "{pattern} {path}");
        }
        assert!(Pattern::new("a[").is_err());
    }
}
