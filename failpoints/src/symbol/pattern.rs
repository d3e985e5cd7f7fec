//! Parses Go function names and matches patterns against them.

/// A Go function's full name, split into parts. `a/b.(*T).m.func1` has the package `a/b`, the symbol `(*T).m` and the
/// compiler-generated suffix `.func1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Name<'a> {
    full: &'a str,
    base: &'a str,
    /// The byte offset at which the symbol starts in the full name, after the package and its dot.
    symbol: usize,
    /// The suffix of a compiler-generated closure or wrapper; empty otherwise.
    derived: &'a str,
}

impl<'a> Name<'a> {
    fn new(full: &'a str) -> Self {
        // Types in parentheses or brackets may have paths of their own.
        let plain = full.find(['(', '[']).unwrap_or(full.len());
        let package = full[..plain].rfind('/').map_or(0, |slash| slash + 1);
        let symbol = match full[package..plain].find('.') {
            Some(dot) => package + dot + 1,
            None => package,
        };
        let at = derived(full, symbol);
        Self {
            full,
            base: &full[..at],
            symbol,
            derived: &full[at..],
        }
    }

    fn symbol(&self) -> &'a str {
        &self.base[self.symbol.min(self.base.len())..]
    }

    /// The end of the function's name that contains `slashes` slashes, for comparison with a pattern that has as many.
    fn tail(&self, slashes: usize) -> &'a str {
        let mut cuts = self.base[..self.symbol.min(self.base.len())].rmatch_indices('/');
        match cuts.nth(slashes) {
            Some((at, _)) => &self.base[at + 1..],
            None => self.base,
        }
    }

    /// The suffixes that a pattern may match: the whole name, and the text after each `/` and after the package's dot.
    fn suffixes(&self) -> impl Iterator<Item = &'a str> {
        let base = self.base;
        let slashes = base[..self.symbol.min(base.len())].match_indices('/');
        std::iter::once(0)
            .chain(slashes.map(|(at, _)| at + 1))
            .chain((self.symbol > 0).then_some(self.symbol))
            .filter_map(move |at| base.get(at..))
    }
}

/// The offset of the compiler-generated suffix; the name's length if there is none.
///
/// Closures are `.func1`, those of `go` and `defer` statements `.gowrap1` and `.deferwrap1` (`·dwrap·1` in Go 1.17),
/// bodies of range-over-func loops `-range1`, method values `-fm` (Go's `cmd/compile/internal/ir/func.go`).
fn derived(full: &str, symbol: usize) -> usize {
    let starts_with_number = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    let marked = |at: usize| {
        let rest = &full[at..];
        let numbered = [".func", ".gowrap", ".deferwrap", "-range"];
        // In a pattern, `.func*` also selects closures.
        numbered.iter().any(|mark| {
            let number = rest.strip_prefix(mark);
            number.is_some_and(|rest| starts_with_number(rest) || rest.starts_with('*'))
        }) || rest.starts_with("·dwrap")
            || rest == "-fm"
            || rest.starts_with("-fm.")
    };
    let from = (symbol + 1).min(full.len());
    let candidates = full
        .char_indices()
        .filter(|(at, c)| *at >= from && matches!(c, '.' | '-' | '·'));
    let mut found = candidates.map(|(at, _)| at).filter(|at| marked(*at));
    found.next().unwrap_or(full.len())
}

/// A pattern for the end of a function's name; see [`Symbols::find`](super::Symbols::find).
#[derive(Clone, Debug)]
pub(super) struct Pattern<'a> {
    name: Name<'a>,
    base: Vec<&'a str>,
    derived: Vec<&'a str>,
}

impl<'a> Pattern<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let name = Name::new(text);
        Self {
            name,
            base: pieces(name.base),
            derived: pieces(name.derived),
        }
    }

    pub(super) fn matches(&self, full: &str) -> bool {
        // A binary has about 100,000 names, so parse only the few that have the text between the pattern's wildcards.
        let is_candidate = |last: &&str| match self.name.derived {
            "" => full.ends_with(last),
            _ => full.contains(last),
        };
        if !self.base.last().is_some_and(is_candidate)
            || !self.base.iter().all(|piece| full.contains(piece))
        {
            return false;
        }
        let name = Name::new(full);
        // An empty pattern never matches.
        !self.name.full.is_empty()
            && glob(&self.derived, name.derived)
            && name.suffixes().any(|suffix| glob(&self.base, suffix))
    }

    /// Whether `name` is a compiler-generated closure or wrapper of a function that matches this pattern.
    fn matches_origin_of(&self, name: &Name<'_>) -> bool {
        !name.derived.is_empty()
            && self.name.derived.is_empty()
            && name.suffixes().any(|suffix| glob(&self.base, suffix))
    }

    /// The number of slashes in the pattern's package path; `None` if the pattern names no package.
    fn slashes(&self) -> Option<usize> {
        let slashes = self.name.base.matches('/').count();
        (slashes > 0 || self.name.symbol > 0).then_some(slashes)
    }

    fn base(&self) -> &'a str {
        self.name.base
    }

    fn symbol(&self) -> &'a str {
        self.name.symbol()
    }
}

/// Splits a pattern at its wildcards. The star in a receiver, `(*T)`, is literal; the one in `(*)` is a wildcard.
fn pieces(pattern: &str) -> Vec<&str> {
    let bytes = pattern.as_bytes();
    let mut pieces = Vec::new();
    let mut start = 0;
    for (at, _) in pattern.match_indices('*') {
        let receiver = at > 0 && bytes[at - 1] == b'(' && bytes.get(at + 1) != Some(&b')');
        if !receiver {
            pieces.push(&pattern[start..at]);
            start = at + 1;
        }
    }
    pieces.push(&pattern[start..]);
    pieces
}

/// Whether `text` consists of `pieces` in order, separated by any text without `/`.
fn glob(pieces: &[&str], text: &str) -> bool {
    let (Some(first), Some(last)) = (pieces.first(), pieces.last()) else {
        return text.is_empty();
    };
    if pieces.len() == 1 {
        return text == *first;
    }
    let inner = text
        .strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last));
    let Some(mut rest) = inner else {
        return false;
    };
    for piece in &pieces[1..pieces.len() - 1] {
        let Some(at) = rest.find(piece) else {
            return false;
        };
        if rest[..at].contains('/') {
            return false;
        }
        rest = &rest[at + piece.len()..];
    }
    !rest.contains('/')
}

const MAX_SUGGESTIONS: usize = 5;
/// The minimum similarity, from 0 to 1, for a name to be suggested.
const MIN_SIMILARITY: f64 = 0.4;

/// The full names most similar to a pattern, best first.
///
/// Closures and wrappers of a matching function come first: they show that the function exists but was inlined.
pub(super) fn nearest<'a>(
    pattern: &Pattern<'_>,
    names: impl Iterator<Item = &'a str>,
) -> Vec<String> {
    let method = |symbol: &str| symbol.rsplit('.').next().unwrap_or_default().to_owned();
    let wanted = method(pattern.symbol());
    let mut scored: Vec<(f64, &str)> = Vec::new();
    for full in names {
        let name = Name::new(full);
        if pattern.matches_origin_of(&name) {
            scored.push((2.0, full));
            continue;
        }
        if !name.derived.is_empty() {
            continue;
        }
        let same = pattern
            .slashes()
            .map_or(name.symbol(), |slashes| name.tail(slashes));
        let mut score = 0.0;
        // A name twice as long is never similar, and the comparison is expensive.
        if same.len() <= 2 * pattern.base().len() + 8 {
            score = strsim::normalized_levenshtein(pattern.base(), same);
        }
        let method = method(name.symbol());
        if !wanted.is_empty() && method.eq_ignore_ascii_case(&wanted) {
            score = (score + 1.0) / 2.0;
        }
        if score >= MIN_SIMILARITY {
            scored.push((score, full));
        }
    }
    scored.sort_by(|(a, a_name), (b, b_name)| {
        b.total_cmp(a)
            .then(a_name.len().cmp(&b_name.len()))
            .then(a_name.cmp(b_name))
    });
    scored.dedup_by_key(|(_, name)| *name);
    scored.truncate(MAX_SUGGESTIONS);
    scored
        .into_iter()
        .map(|(_, name)| name.to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &str) -> bool {
        Pattern::new(pattern).matches(name)
    }

    const DEFRAG: &str = "go.etcd.io/etcd/server/v3/mvcc/backend.(*backend).defrag";

    #[test]
    fn names_split_into_symbol_and_derived_suffix() {
        for (full, symbol, derived) in [
            (DEFRAG, "(*backend).defrag", ""),
            ("main.main.func1.2", "main", ".func1.2"),
            ("a/b.(*T).m-fm", "(*T).m", "-fm"),
            ("a/b.f·dwrap·1", "f", "·dwrap·1"),
            ("a/b.f.gowrap1", "f", ".gowrap1"),
            ("a/b.f.deferwrap2", "f", ".deferwrap2"),
            ("a/b.f-range1", "f", "-range1"),
            ("a/b.func1", "func1", ""),
            ("a/b.f.functional", "f.functional", ""),
            ("a/b.glob..func3", "glob.", ".func3"),
            ("gopkg.in/yaml%2ev2.(*T).m[...]", "(*T).m[...]", ""),
            (
                "a/b.(*T[go.shape.struct { c/d.E }]).m",
                "(*T[go.shape.struct { c/d.E }]).m",
                "",
            ),
            ("type:.eq.a/b.T", "T", ""),
            ("_rt0_amd64", "_rt0_amd64", ""),
        ] {
            let name = Name::new(full);
            assert_eq!((name.symbol(), name.derived), (symbol, derived), "{full}");
        }
        assert_eq!(Name::new(DEFRAG).tail(0), "backend.(*backend).defrag");
        assert_eq!(Name::new(DEFRAG).tail(1), "mvcc/backend.(*backend).defrag");
        assert_eq!(Name::new("main.main").tail(3), "main.main");
    }

    #[test]
    fn a_pattern_is_a_suffix_at_a_boundary() {
        for pattern in [
            DEFRAG,
            "mvcc/backend.(*backend).defrag",
            "backend.(*backend).defrag",
            "(*backend).defrag",
            "backend.(*).defrag",
            "(*).defrag",
            "backend.*.defrag",
            "(*back*).def*",
            "mvcc/*.(*backend).defrag",
        ] {
            assert!(matches(pattern, DEFRAG), "{pattern}");
        }
        for pattern in [
            "",
            "defrag",
            "ackend.(*backend).defrag",
            "backend).defrag",
            "backend.(*backend).def",
            "backend.(backend).defrag",
            "server/*.(*backend).defrag",
        ] {
            assert!(!matches(pattern, DEFRAG), "{pattern}");
        }
        assert!(matches("defragdb", "a/backend.defragdb"));
        assert!(matches("backend.defragdb", "a/backend.defragdb"));
        assert!(!matches("backend.defragdb", "a/nobackend.defragdb"));
    }

    #[test]
    fn closures_and_wrappers_match_only_patterns_that_name_them() {
        let closure = format!("{DEFRAG}.func1");
        for pattern in [
            "(*backend).defrag",
            "(*backend).*",
            "backend.*",
            "(*backend).defrag*",
        ] {
            assert!(!matches(pattern, &closure), "{pattern}");
        }
        for pattern in [
            "(*backend).defrag.func1",
            "(*backend).*.func1",
            "(*backend).defrag.func*",
        ] {
            assert!(matches(pattern, &closure), "{pattern}");
        }
        assert!(matches("(*T).m-fm", "a/b.(*T).m-fm"));
        assert!(!matches("(*T).m", "a/b.(*T).m-fm"));
        assert!(!matches("(*T).*", "a/b.(*T).m-fm"));
        assert!(Pattern::new("(*backend).defrag").matches_origin_of(&Name::new(&closure)));
    }
}
