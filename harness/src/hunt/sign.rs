//! Distinguishes the causes of finds.

use checker::judge::Shown;
use checker::verdict::{Guarantee, Judgement};
use serde::{Deserialize, Serialize};

/// What was seen, whichever keys, numbers and members it was with. What has the same sign has the same cause, as far as
/// is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Sign {
    /// The guarantee that is violated.
    pub(crate) by: String,
    /// The request whose answer is wrong.
    pub(crate) call: String,
    /// What is wrong with it.
    pub(crate) what: String,
    /// The last words of a process in its log.
    pub(crate) says: String,
    /// The functions of etcd's that it ended in; other releases may call them otherwise.
    pub(crate) site: String,
}

impl Sign {
    pub(crate) fn is_crash(&self) -> bool {
        self.by == Guarantee::ProcessStaysUp.name()
    }

    pub(crate) fn is_hang(&self) -> bool {
        self.by == Guarantee::Live.name()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self == other || self.is_same_crash(other)
    }

    /// Whether both are ends of a process in one function, or for one reason that it gave.
    fn is_same_crash(&self, other: &Self) -> bool {
        let innermost = |sign: &Self| sign.site.split(" < ").next().unwrap_or_default().to_owned();
        let reason = |sign: &Self| {
            let says = sign.says.strip_prefix("panic: ").unwrap_or(&sign.says);
            let end = [": ", " ["].into_iter().filter_map(|end| says.find(end));
            let reason = &says[..end.min()?];
            let says_nothing = ["runtime error", "fatal error", "execute job failed"];
            (!says_nothing.contains(&reason)).then(|| reason.to_owned())
        };
        let same_place = !self.site.is_empty() && innermost(self) == innermost(other);
        self.is_crash()
            && other.is_crash()
            && (same_place || reason(self).is_some() && reason(self) == reason(other))
    }

    /// Whether another release shows the same.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let without_site = |sign: &Self| Self {
            site: String::new(),
            ..sign.clone()
        };
        // Releases crash on one request in different words.
        without_site(self) == without_site(other) || self.is_crash() && other.is_crash()
    }
}

/// Something that is wrong.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) sign: Sign,
    pub(crate) title: String,
    pub(crate) explanation: Vec<String>,
    /// The known bug that it is.
    pub(crate) known: Option<String>,
}

impl Seen {
    /// What a judgement shows, each sign once. Whatever else is wrong beside a crash is taken to follow from it.
    pub(crate) fn all_in(judgement: &Judgement) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for (shown, finding) in Shown::each(judgement) {
            let [what, request, field] = shown.kind;
            let sign = Sign {
                by: shown.guarantee.map_or("", |one| one.name()).to_owned(),
                call: request,
                what: format!("{what} {field}").trim_end().to_owned(),
                says: shown.says,
                site: finding.facts.site.clone(),
            };
            let seen = Self {
                sign,
                title: finding.title.clone(),
                explanation: finding.explanation.clone(),
                known: shown.known.first().cloned(),
            };
            match all.iter_mut().find(|one| one.sign.is_same(&seen.sign)) {
                // The log of one member may be cut short before the functions.
                Some(one) if one.sign.site < seen.sign.site => *one = seen,
                Some(_) => {}
                None => all.push(seen),
            }
        }
        if all.iter().any(|one| one.sign.is_crash()) {
            all.retain(|one| one.sign.is_crash());
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_are_the_same_by_function_or_by_reason() {
        let crash = |says: &str, site: &str| Sign {
            by: Guarantee::ProcessStaysUp.name().into(),
            says: says.into(),
            site: site.into(),
            ..Sign::default()
        };
        let one = crash(
            "cannot open: no such file",
            "wal.Open < etcdserver.NewServer",
        );
        let same = [
            ("cannot open: is a directory", "snap.Load"),
            // Its log was cut short.
            ("panic: cannot open [recovered]", ""),
            ("panic: index out of range", "wal.Open < etcdserver.apply"),
        ];
        for (says, site) in same {
            assert!(one.is_same_crash(&crash(says, site)), "{says}");
        }
        let other = crash("panic: nil pointer", "wal.Save");
        assert!(!other.is_same_crash(&crash("panic: nil pointer", "auth.Check")));
        assert!(!one.is_same_crash(&other) && one.is_same_crash(&crash("cannot open: x", "")));
    }
}
