//! Parses files of known bugs.

use std::collections::BTreeSet;
use std::fmt;

use checker::history::DefectSymptom;
use checker::known::{PRECONDITIONS, Signature};
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::Bug;
use crate::error::{Error, Problem};
use crate::library;
use crate::names::{meant, suggest};
use crate::steps::ACTIONS;

/// Parses a known-bug file. `file` is its name in error messages.
/// Fails with [`Error::File`], which lists each problem with its line and column.
pub fn parse(file: &str, text: &str) -> Result<Vec<Bug>, Error> {
    let bugs = parse_file(file, text)?.bugs;
    Ok(bugs.into_iter().map(Spanned::into_inner).collect())
}

pub(super) struct Parsed {
    pub(super) bugs: Vec<Spanned<Bug>>,
    pub(super) accepted: Vec<Spanned<Accept>>,
    /// Each with its offset in the file.
    pub(super) warnings: Vec<(usize, String)>,
}

/// The fields that the list reads from an `[[accept]]` table. A comparison validates the tables that accept its differences.
#[derive(Deserialize)]
pub(super) struct Accept {
    #[serde(default)]
    pub(super) difference: String,
    pub(super) scenario: Option<String>,
}

/// Like [`parse`], but also returns the rest of the file.
pub(super) fn parse_file(file: &str, text: &str) -> Result<Parsed, Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        #[serde(default)]
        bug: Vec<Spanned<Bug>>,
        #[serde(default)]
        accept: Vec<Spanned<Accept>>,
    }
    let reject = |problems| Error::File {
        file: file.into(),
        problems,
    };
    let File {
        bug: mut bugs,
        accept: accepted,
    } = toml::from_str(text).map_err(|error| reject(vec![Problem::from_toml(text, &error)]))?;
    let mut warnings = Vec::new();
    for bug in &mut bugs {
        let start = bug.span().start;
        let messages = super::retired::remove(bug.get_mut()).into_iter();
        warnings.extend(messages.map(|message| (start, message)));
    }
    let mut problems = Vec::new();
    let mut ids = BTreeSet::new();
    for bug in &bugs {
        let is_listed = !ids.insert(&bug.get_ref().id);
        if let Some(message) = validate(bug.get_ref(), is_listed) {
            problems.push((bug.span().start, message));
        }
    }
    if problems.is_empty() {
        Ok(Parsed {
            bugs,
            accepted,
            warnings,
        })
    } else {
        Err(reject(Problem::all_at(text, problems)))
    }
}

/// Checks the rules that deserialization does not enforce.
fn validate(bug: &Bug, is_listed: bool) -> Option<String> {
    let id = &bug.id;
    if id.is_empty() || bug.title.is_empty() || bug.costs.is_empty() {
        return Some("a bug needs a non-empty id, title and costs".into());
    }
    if is_listed {
        return Some(format!(
            "bug {id:?} is already listed in this file; choose another id"
        ));
    }
    if bug.releases.ranges().is_empty() && bug.switched_on.is_none() {
        return Some(format!(
            "bug {id:?} has no releases; list the affected ones, for example releases = [\"3.5.0..3.5.6\"]"
        ));
    }
    let shown = !bug.scenarios.is_empty() || !bug.sometimes.is_empty() || bug.is_recognisable();
    if shown && bug.breaks.is_empty() {
        return Some(format!(
            "bug {id:?} has scenarios or signatures, but \"breaks\" names no guarantee; list those that it can violate"
        ));
    }
    if bug.avoid.is_some() && bug.severity != super::Severity::Minor {
        return Some(format!(
            "bug {id:?} has \"avoid\", which is only for bugs of severity \"minor\"; remove it"
        ));
    }
    let names = library::names();
    let named = bug
        .scenarios
        .iter()
        .chain(&bug.sometimes)
        .chain(bug.switched_on());
    let typo = named
        .filter_map(|name| Some((name, meant(name, &names)?)))
        .next();
    if let Some((name, meant)) = typo {
        return Some(format!(
            "bug {id:?} names the unknown scenario {name:?}; did you mean {meant:?}?"
        ));
    }
    let defect = bug.defect.as_ref();
    if defect.is_some_and(|defect| defect.symptom == DefectSymptom::Other) {
        let names: Vec<_> = DefectSymptom::ALL
            .iter()
            .map(|symptom| symptom.name())
            .collect();
        return Some(format!(
            "bug {id:?} has an unknown \"symptom\"; expected one of {}",
            names.join(", ")
        ));
    }
    let defect = defect.map(|defect| Signature::of_defect(defect.symptom, &defect.after));
    bug.shows
        .iter()
        .chain(&bug.causes)
        .chain(&defect)
        .find_map(signature_error)
}

fn signature_error(signature: &Signature) -> Option<String> {
    let texts = [&signature.says, &signature.site];
    if signature.what.is_empty()
        && texts.iter().all(|text| text.is_empty())
        && signature.after.is_empty()
    {
        return Some("a signature needs \"what\", \"says\", \"site\" or \"after\"".into());
    }
    let known = || {
        let preconditions = PRECONDITIONS.iter().map(|(name, _)| *name);
        preconditions.chain(ACTIONS.iter().map(|action| action.name))
    };
    let unknown = |name: &&String| !known().any(|known| known == *name);
    let name = signature.after.iter().find(unknown)?;
    Some(format!(
        "unknown \"after\" {name:?}{}",
        suggest(name, known())
    ))
}

/// Deserializes a bug's signatures, which a file may write as a single signature or as a list.
pub(super) fn signatures<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Signature>, D::Error> {
    struct Signatures;
    impl<'de> Visitor<'de> for Signatures {
        type Value = Vec<Signature>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a table such as { what = \"lost\" }, or a list of such tables")
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            Signature::deserialize(MapAccessDeserializer::new(map)).map(|signature| vec![signature])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut signatures = Vec::new();
            while let Some(signature) = list.next_element()? {
                signatures.push(signature);
            }
            Ok(signatures)
        }
    }
    from.deserialize_any(Signatures)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: &str = "[[bug]]\nid = \"mine\"\ntitle = \"t\"\ncosts = \"c\"\nseverity = \"minor\"\nsource = \"run\"\nreleases = [\"3.5.0..\"]\n";

    #[test]
    fn a_file_may_have_no_bug_yet_or_signatures_in_either_form() {
        assert_eq!(parse("my.toml", "# None yet.\n").unwrap(), []);
        let shows = |text: &str| {
            let row =
                format!("{ROW}breaks = [\"durable\"]\nscenarios = [\"mine\"]\nshows = {text}\n");
            parse("my.toml", &row).map(|bugs| bugs[0].shows.len())
        };
        assert_eq!(shows("{ what = \"lost\" }").unwrap(), 1);
        assert_eq!(
            shows("[{ after = \"kill\" }, { what = [\"exit\"], says = \"x\" }]").unwrap(),
            2
        );
        for (text, says) in [
            ("{ after = \"kil\" }", "did you mean \"kill\""),
            ("{ request = \"range\" }", "needs \"what\""),
            ("{ what = \"lost\", say = \"x\" }", "unknown field `say`"),
            ("\"lost\"", "a table such as"),
        ] {
            let error = shows(text).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
    }

    #[test]
    fn an_entry_with_a_retired_key_or_precondition_loads_but_accepts_nothing() {
        let read = |lines: &str| {
            let text = format!("{ROW}breaks = [\"durable\"]\n{lines}\n");
            let Parsed {
                mut bugs, warnings, ..
            } = parse_file("my.toml", &text).unwrap();
            let bug = Bug {
                is_users: true,
                ..bugs.remove(0).into_inner()
            };
            let after = bug.shows.iter().flat_map(|shows| shows.after.clone());
            let is_accepted = !bug.may_hide_regression(&Default::default(), "mine");
            (is_accepted, warnings.len(), after.collect::<Vec<_>>())
        };
        assert_eq!(read(""), (true, 0, Vec::new()));
        assert_eq!(read("accept = false"), (false, 0, Vec::new()));
        assert_eq!(read("rare = true\nloses_max = 4"), (false, 2, Vec::new()));
        assert_eq!(read("loses_max = 4\naccept = true"), (true, 1, Vec::new()));
        assert_eq!(
            read("shows = { what = 'lost', after = ['emptied', 'killed-alone'] }"),
            (false, 2, vec!["killed".to_owned()])
        );
    }

    #[test]
    fn invalid_entry_is_rejected_with_its_line_and_the_allowed_values() {
        assert_eq!(parse("my.toml", ROW).unwrap()[0].id, "mine");
        let with = |line: &str| format!("{ROW}{line}\n");
        let cases = [
            (ROW.replace("3.5.0..", "3.5"), "7:12", "\"3.5.0..3.5.6\""),
            (ROW.replace("minor", "small"), "5:12", "`minor`"),
            (
                with("breaks = [\"linearisable\"]"),
                "8:11",
                "`linearizable`",
            ),
            (with("scenario = [\"steady\"]"), "8:1", "`scenarios`"),
            (
                with("scenarios = [\"steady\"]"),
                "1:1",
                "names no guarantee",
            ),
            (
                with("breaks = [\"durable\"]\nscenarios = [\"stedy\"]"),
                "1:1",
                "did you mean \"steady\"?",
            ),
            (with(ROW), "8:1", "is already listed"),
            (ROW.replace("releases", "#"), "1:1", "has no releases"),
            ("[[bug]]\nid = \"mine\"\n".into(), "1:1", "title"),
        ];
        for (text, place, says) in cases {
            let error = parse("my.toml", &text).unwrap_err().to_string();
            let (at, message) = error.split_once(": ").unwrap();
            assert_eq!(at, format!("my.toml:{place}"), "{error}");
            assert!(message.contains(says), "{error}");
        }
    }
}
