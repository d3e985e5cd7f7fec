//! Snapshot tests of `witness.txt`.

use crate::synthetic;

use synthetic::Made;

fn text(made: &Made) -> String {
    let text = made.text();
    for line in text.lines() {
        assert!(line.chars().count() <= 100, "too wide: {line}");
        assert_eq!(line, line.trim_end(), "blanks at the end");
    }
    text
}

#[test]
fn violated() {
    insta::assert_snapshot!(text(&synthetic::defrag_crash()));
}

#[test]
fn holds() {
    insta::assert_snapshot!(text(&synthetic::holds()));
}

#[test]
fn partial() {
    insta::assert_snapshot!(text(&synthetic::partial()));
}

#[test]
fn new_violation_is_not_attributed_to_a_known_bug_in_the_same_run() {
    let mut made = synthetic::defrag_crash();
    made.judgement.known.push(checker::verdict::Known {
        issue: "etcd #15220".into(),
        ..Default::default()
    });
    let known = "A known bug, fixed in";
    let new = "Matches no known bug's signature";
    let text = made.text();
    assert!(text.contains(new) && text.contains("#15220"), "{text}");
    assert!(
        !text.contains(known) && !text.contains("The bug:"),
        "{text}"
    );
    made.judgement.new = 0;
    let text = made.text();
    assert!(text.contains(known) && !text.contains(new), "{text}");
}

/// Reports must decide by a finding's `kind` and `facts`. Its text is only displayed, never parsed.
#[test]
fn reports_never_parse_the_text_of_a_finding() {
    let mut open = vec![std::path::PathBuf::from(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src"
    ))];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(&path).unwrap();
            open.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        let text: String = text.split_whitespace().collect();
        for field in ["title", "explanation", "summary", "rule()"] {
            for search in [
                "contains",
                "find",
                "split",
                "strip",
                "starts_with",
                "ends_with",
            ] {
                let searched = format!("{field}.{search}");
                assert!(
                    !text.contains(&searched),
                    "{searched} in {}",
                    path.display()
                );
            }
        }
    }
}
