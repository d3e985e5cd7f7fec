//! Writes the page of a find, which a maintainer can take as an issue.

use std::fmt::Write as _;

use reports::quoted;
use scenarios::bugs::NEWEST;

use super::find::{Find, REQUESTS, SCENARIO, ShownBy, Tried};
use super::script::script;
use super::sequence::{Fault, Line, Sequence, Twin};
use super::state;
use super::twin::Answers;

const GUARANTEES: &str = "https://etcd.io/docs/latest/learning/api_guarantees/";

pub(super) fn page(find: &Find, shown_by: &ShownBy) -> String {
    let mut text = format!("# {}\n\n* **Effect:** {}.\n", find.title, find.cost());
    if let Some(known) = &find.known {
        let _ = writeln!(text, "* **Known** as {known}.");
    }
    let tried = find.tried.iter();
    let tried =
        tried.map(|Tried { store, shown, runs }| format!("{store} in {shown} of {runs} runs"));
    let tried = tried.collect::<Vec<_>>().join(", ");
    let _ = match find.is_confirmed() {
        true => writeln!(text, "* **Seen** on {tried}."),
        false => writeln!(
            text,
            "* **Seen** on {} in `run/`, and not reproduced so far.",
            find.store
        ),
    };
    if !find.releases.is_empty() {
        let releases = find.releases.join(" and ");
        let _ = writeln!(
            text,
            "* **Produced** by {releases}, in a cluster of several releases."
        );
    }
    let untried = NEWEST.iter().map(|version| format!("etcd@{version}"));
    let is_tried =
        |store: &String| *store == find.store || find.tried.iter().any(|one| one.store == *store);
    let untried = Vec::from_iter(untried.filter(|store| !is_tried(store))).join(", ");
    if find.known.is_none() && !untried.is_empty() {
        let _ = writeln!(
            text,
            "* **Not tried** on {untried}. To try one, name it as `--store` in the command below."
        );
    }
    if find.sign.is_crash() {
        text.push_str(
            "* **Before you publish this:** these requests may crash other people's clusters. Unless the bug is fixed, \
             report it to\n  etcd's security contact first (https://github.com/etcd-io/etcd/blob/main/security/README.md).\n",
        );
    }
    text.push_str("\n## To reproduce\n\n");
    let store = quoted(&find.store);
    match shown_by {
        ShownBy::Requests(sequence) => {
            scripts(&mut text, find, sequence);
            let other = sequence
                .setup
                .other_store()
                .map(|other| format!(" --store {}", quoted(other)));
            let other = other.unwrap_or_default();
            let _ = writeln!(
                text,
                "Or: `gauntlet hunt --replay {REQUESTS} --store {store}{other}`"
            );
        }
        ShownBy::Scenario(_) => {
            let seed = find.seed;
            let _ = writeln!(
                text,
                "`gauntlet run ./{SCENARIO} --store {store} --seed {seed} --runs 10`"
            );
        }
    }
    text.push_str("\n## What happened\n\n```text\n");
    for line in find.explanation.iter().take(20) {
        let _ = writeln!(text, "{}", line.replace("```", "'''"));
    }
    let _ = writeln!(
        text,
        "```\n\n## What was expected\n\n{}",
        expected(find, shown_by)
    );
    text
}

fn scripts(text: &mut String, find: &Find, sequence: &Sequence) {
    let release = find.version.parse().ok();
    let block =
        |sequence: &Sequence| format!("\n\n```sh\n{}```\n\n", script(sequence, release.as_ref()));
    text.push_str("Run this with bash, with `etcd` and `curl` on the path.");
    if sequence.setup.clients > 1 {
        let clients = sequence.setup.clients;
        let _ = write!(
            text,
            " It sends in order what {clients} clients sent at once."
        );
    }
    match &sequence.setup.twin {
        None => text.push_str(&block(&with_comparison(sequence, &find.sign.call))),
        Some(twin) => {
            let second = match twin {
                Twin::WithoutRefused | Twin::Store(_) => "\n\n".into(),
                _ => block(&twin.of(sequence, &Answers::new()).0),
            };
            let _ = write!(
                text,
                "{}Compare with the answers {}.{second}",
                block(sequence),
                twin.describe()
            );
        }
    }
}

/// Adds the requests that end every session, if it is by this call that they show a difference.
fn with_comparison(sequence: &Sequence, call: &str) -> Sequence {
    let mut sequence = sequence.clone();
    let questions = state::questions_of(call, &sequence.lines);
    if !questions.is_empty() {
        for member in 1..=sequence.setup.members {
            sequence.lines.extend(questions.iter().map(|line| Line {
                member,
                ..line.clone()
            }));
        }
        sequence.lines.push(Line::of_fault(Fault::Restart, 1));
        sequence.lines.extend(questions);
    }
    sequence
}

/// What should have happened, and where etcd guarantees it.
fn expected(find: &Find, shown_by: &ShownBy) -> String {
    if let ShownBy::Requests(sequence) = shown_by
        && let Some(twin) = &sequence.setup.twin
        && find.sign.call.contains('/')
    {
        let when = twin.describe();
        return format!("The same answers {when} (https://etcd.io/docs/latest/learning/api/).");
    }
    match find.sign.by.as_str() {
        "process-stays-up" => {
            "No request crashes a member: it is answered, or refused with an error.".into()
        }
        "live" => "Every request is answered, or refused with an error.".into(),
        "durable" => format!("A member holds after a restart what it held before ({GUARANTEES})."),
        "converges" => {
            format!("Members that have applied the same log hold the same data ({GUARANTEES}).")
        }
        _ => format!("What {GUARANTEES} guarantees; `run/report.html` has the argument."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_releases_that_a_new_find_was_not_tried_on_are_named() {
        let [a, b, c, d] = NEWEST.each_ref().map(|version| format!("etcd@{version}"));
        let mut find = Find {
            store: d,
            tried: vec![Tried {
                store: b,
                shown: 0,
                runs: 2,
            }],
            ..Find::default()
        };
        let shown_by = ShownBy::Scenario(String::new());
        assert!(page(&find, &shown_by).contains(&format!("**Not tried** on {a}, {c}. ")));
        find.known = Some("etcd #1".into());
        assert!(!page(&find, &shown_by).contains("Not tried"));
    }
}
