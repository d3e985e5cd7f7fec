//! Finds values in known-bug files that no finding can have.
//!
//! These are warnings and not errors, because a file may have been written for another version.

use checker::known::{Signature, is_fingerprint};
use checker::verdict::FindingKind;

use super::Bug;
use crate::names::{meant, nearest};

/// A warning for each unknown value in a bug. `methods` are the API's gRPC methods, such as `KV/Range`.
pub(super) fn unknown_values(bug: &Bug, methods: &[&str]) -> Vec<String> {
    let marks = bug
        .marks
        .iter()
        .filter_map(|mark| unknown("marks", mark, &kinds()));
    let signatures = bug
        .shows
        .iter()
        .chain(&bug.causes)
        .flat_map(|signature| in_signature(signature, methods));
    marks
        .chain(signatures)
        .map(|warning| format!("bug {:?}: {warning}", bug.id))
        .collect()
}

/// The warnings for the built-in files, which must have none.
pub fn built_in_warnings(methods: &[&str]) -> Vec<String> {
    let bugs = super::built_in();
    let by_design = super::by_design::BEHAVIORS
        .iter()
        .flat_map(|behavior| &behavior.shows);
    bugs.iter()
        .flat_map(|bug| unknown_values(bug, methods))
        .chain(by_design.flat_map(|signature| in_signature(signature, methods)))
        .collect()
}

fn kinds() -> Vec<&'static str> {
    FindingKind::ALL.iter().map(|kind| kind.name()).collect()
}

fn in_signature(signature: &Signature, methods: &[&str]) -> Vec<String> {
    let Signature {
        what,
        request,
        options,
        field,
        ..
    } = signature;
    let mut warnings: Vec<_> = what
        .iter()
        .filter_map(|kind| unknown("what", kind, &kinds()))
        .collect();
    if !request.is_empty() && !is_fingerprint(request) {
        warnings.extend(unknown(
            "request",
            request,
            &[Signature::REQUESTS, methods].concat(),
        ));
    }
    warnings.extend(
        options
            .iter()
            .filter_map(|option| unknown("options", option, Signature::OPTIONS)),
    );
    // Fields are an open set, so only a near miss is reported.
    if !methods.contains(&request.as_str())
        && let Some(meant) = meant(field, Signature::FIELDS)
    {
        warnings.push(format!(
            "unknown \"field\" {field:?}; did you mean {meant:?}?"
        ));
    }
    warnings
}

fn unknown(key: &str, value: &str, allowed: &[&str]) -> Option<String> {
    if allowed.contains(&value) {
        return None;
    }
    let mut hint = nearest(value, allowed);
    if hint.is_empty() {
        hint = match key {
            "what" | "marks" => "; docs/reference/findings.md lists the kinds of finding".into(),
            _ => format!("; allowed: {}", allowed.join(", ")),
        };
    }
    Some(format!("unknown {key:?} {value:?}{hint}"))
}

#[cfg(test)]
mod tests {
    use checker::known::Precondition;
    use checker::verdict::Guarantee;

    use super::*;

    fn warnings(line: &str) -> Vec<String> {
        let row = format!(
            "[[bug]]\nid = \"mine\"\ntitle = \"t\"\ncosts = \"c\"\nseverity = \"minor\"\nsource = \"run\"\n\
             releases = [\"3.5.0..\"]\nbreaks = [\"watch\"]\n{line}\n"
        );
        let bugs = super::super::parse("my.toml", &row).unwrap();
        unknown_values(&bugs[0], &["KV/Range", "KV/Put"])
    }

    #[test]
    fn built_in_signatures_name_no_action_and_every_crash_has_one() {
        for bug in super::super::built_in() {
            for name in bug.shows.iter().flat_map(|signature| &signature.after) {
                assert!(Precondition::from_name(name).is_some(), "{bug}: {name}");
            }
            let is_crash = bug.breaks.contains(&Guarantee::ProcessStaysUp)
                && !bug.releases.ranges().is_empty();
            assert!(
                !is_crash || !bug.shows.is_empty(),
                "{bug} needs a signature"
            );
        }
    }

    #[test]
    fn each_misspelt_value_gets_a_suggestion() {
        for (line, suggestion) in [
            (r#"shows = { what = ["lost", "relaible"] }"#, "reliable"),
            (r#"marks = ["orderd"]"#, "ordered"),
            (r#"shows = { what = "count", request = "rnage" }"#, "range"),
            (
                r#"shows = { what = "in-txn", request = "KV/Rang" }"#,
                "KV/Range",
            ),
            (
                r#"shows = { what = "count", options = ["keys-only"] }"#,
                "keys_only",
            ),
            (
                r#"shows = { what = "revision", field = "behnid" }"#,
                "behind",
            ),
        ] {
            let found = warnings(line);
            assert_eq!(found.len(), 1, "{line}: {found:?}");
            assert!(
                found[0].contains(&format!("did you mean {suggestion:?}")),
                "{found:?}"
            );
        }
        assert!(
            warnings(r#"shows = { what = "zzzzzz" }"#)[0].contains("docs/reference/findings.md")
        );
    }

    #[test]
    fn valid_values_and_any_field_of_a_method_get_no_warning() {
        for line in [
            r#"shows = { what = "G1a", request = "txn" }"#,
            r#"shows = { what = "content", request = "range", options = ["limit"], field = "lease" }"#,
            r#"shows = { what = "restarted", request = "KV/Put", field = "modRevision" }"#,
        ] {
            assert_eq!(warnings(line), [""; 0], "{line}");
        }
    }
}
