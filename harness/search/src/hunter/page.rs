//! Writes a finding's README.md, which can be filed as an issue.

use std::fmt::Write as _;

use checker::history::words::{count, printable};
use checker::verdict::Guarantee;
use client::calls::Call;
use reports::quoted;
use scenarios::bugs::NEWEST;

use crate::hunter::find::{HuntFinding, Reproducer, ReproductionRate};
use crate::hunter::launch::Launch;
use crate::hunter::markdown;
use crate::hunter::markdown::{bug_names, escape_controls, text_block};
use crate::hunter::script::{FIND_CRASH, script};
use runner::judging::state;
use runner::judging::twin::Responses;
use runner::sequence::{Fault, Line, Sequence, Twin};

pub(crate) const RUN_WITH_CURL: &str = "Run this with bash, with `etcd` and `curl` on the path.";
pub(crate) const GUARANTEES: &str = "https://etcd.io/docs/latest/learning/api_guarantees/";

/// The most lines of a finding's explanation that its script prints.
const SCRIPT_EXPLANATION_MAX: usize = 4;

/// `plan` is the section on the run's plan, unless it sent generated requests. `command` repeats the finding's run.
pub(crate) fn page(
    finding: &HuntFinding,
    repro: &Reproducer,
    plan: &str,
    command: Option<&str>,
) -> String {
    let mut reproduction = plan.to_owned();
    let mut twin = None;
    if let Reproducer::Requests(sequence) = repro {
        twin = sequence.setup.twin.as_ref();
        if let Some(launch) = &Launch::of(&finding.store) {
            scripts(&mut reproduction, finding, sequence, launch);
        }
    }
    if let Some(command) = command {
        reproduction += &command_section("in the directory in which it was started", command);
    }
    let expected = format!("{} See {GUARANTEES}.", expected(finding, twin));
    let sections = Sections {
        reproduction,
        expected,
        needs_only_requests: true,
    };
    render(finding, &sections)
}

/// `place` tells the reader where to run the command.
pub(crate) fn command_section(place: &str, command: &str) -> String {
    format!(
        "With gauntlet, {place}:\n\n```sh\n{}\n```\n",
        printable(command)
    )
}

/// The parts of a page that its finding does not determine. The texts are Markdown.
pub(crate) struct Sections {
    pub(crate) reproduction: String,
    pub(crate) expected: String,
    /// Whether a client could cause the failure in a cluster that it does not operate.
    pub(crate) needs_only_requests: bool,
}

pub(crate) fn render(finding: &HuntFinding, sections: &Sections) -> String {
    let Sections {
        reproduction,
        expected,
        ..
    } = sections;
    let title = markdown::sentence(&finding.title);
    let is_etcd = Launch::of(&finding.store) == Some(Launch::Etcd);
    let mut text = format!("# {title}\n\n* **Effect:** {}.\n", finding.cost());
    if let Some(known) = &finding.known {
        let _ = writeln!(text, "* **Known** as {}.", bug_names(known));
    }
    if let Some(resemblance) = &finding.resemblance {
        let resemblance = bug_names(resemblance);
        let _ = writeln!(text, "* It {resemblance}, without evidence of the cause.");
    }
    let describe = |ReproductionRate { store, shown, runs }: &ReproductionRate| {
        let runs = count(*runs as usize, "run");
        match shown {
            0 => format!("{} in {runs}", markdown::sentence(store)),
            _ => format!("{} in {shown} of {runs}", markdown::sentence(store)),
        }
    };
    let list = |is_seen: bool| {
        let rates = finding
            .tried
            .iter()
            .filter(|rate| (rate.shown > 0) == is_seen);
        rates.map(describe).collect::<Vec<_>>().join(", ")
    };
    if finding.is_confirmed() {
        let _ = writeln!(text, "* **Seen** on {}.", list(true));
        let unseen = list(false);
        if !unseen.is_empty() {
            let _ = writeln!(text, "* **Not seen** on {unseen}.");
        }
    } else {
        let store = markdown::sentence(&finding.store);
        let _ = writeln!(
            text,
            "* **Seen** on {store} in `run/`, and not reproduced so far."
        );
    }
    if !finding.releases.is_empty() {
        let releases = finding.releases.join(" and ");
        let _ = writeln!(
            text,
            "* **Produced** by {releases}, in a cluster of several releases."
        );
    }
    let untried = NEWEST.iter().map(|version| format!("etcd@{version}"));
    let is_tried = |store: &String| {
        *store == finding.store || finding.tried.iter().any(|tried| tried.store == *store)
    };
    let untried = Vec::from_iter(untried.filter(|store| !is_tried(store))).join(", ");
    if is_etcd && finding.known.is_none() && !untried.is_empty() {
        let _ = writeln!(
            text,
            "* **Not tried** on {untried}. To try one, pass it as `--store` in the command below."
        );
    }
    if finding.failure.is_crash() && sections.needs_only_requests {
        let contact = if is_etcd {
            "etcd's security contact first (https://github.com/etcd-io/etcd/blob/main/security/README.md)"
        } else {
            "the store's security contact first"
        };
        let _ = writeln!(
            text,
            "* **Before you publish this:** these requests may crash other people's clusters. Unless the bug is fixed, \
             report it to\n  {contact}."
        );
    }
    let happened = text_block(&finding.explanation);
    let _ = writeln!(
        text,
        "\n## To reproduce\n\n{reproduction}\n## What happened\n\n{happened}\n\n## What was expected\n\n{expected}"
    );
    escape_controls(&text)
}

fn scripts(text: &mut String, finding: &HuntFinding, sequence: &Sequence, launch: &Launch) {
    let release = finding
        .version
        .parse()
        .ok()
        .filter(|_| *launch == Launch::Etcd);
    let ending = script_ending(finding, sequence.setup.twin.as_ref());
    let block = |sequence: &Sequence| {
        format!(
            "\n\n```sh\n{}{ending}```\n\n",
            script(sequence, release.as_ref(), launch)
        )
    };
    text.push_str(match launch {
        Launch::Etcd => RUN_WITH_CURL,
        Launch::Command(_) => "Run this with bash in this directory, with `grpcurl` on the path.",
    });
    if finding.store == "embedded" {
        text.push_str(
            " The finding is from gauntlet's embedded store, so etcd may respond correctly.",
        );
    }
    if sequence.setup.clients > 1 {
        let clients = sequence.setup.clients;
        let _ = write!(
            text,
            " It sends sequentially the requests that {clients} clients sent concurrently."
        );
    }
    match &sequence.setup.twin {
        None => text.push_str(&block(&with_comparison(
            sequence,
            finding.failure.request(),
        ))),
        Some(twin) => {
            let second = match twin {
                Twin::WithoutRefused | Twin::Store(_) => "\n\n".into(),
                _ => block(&twin.of(sequence, &Responses::new()).0),
            };
            let _ = write!(
                text,
                "{}Compare with the responses {}.{second}",
                block(sequence),
                twin.describe()
            );
        }
    }
}

/// The last commands of a script, which print the wrong and the right result below the responses.
fn script_ending(finding: &HuntFinding, twin: Option<&Twin>) -> String {
    let mut text = String::new();
    let mut lines = vec![format!("Wrong: {}", finding.title)];
    if finding.failure.is_crash() {
        text.push_str(FIND_CRASH);
    } else {
        let explanation = finding.explanation.iter().take(SCRIPT_EXPLANATION_MAX);
        lines.extend(explanation.map(|line| format!("  {line}")));
    }
    lines.push(format!("Right: {}", expected(finding, twin)));
    for line in lines {
        let _ = writeln!(text, "echo {}", quoted(&printable(&line)));
    }
    text
}

/// If `call` is one of the queries that compare members' states at the end of a session, appends those queries and the
/// final restart to the sequence.
fn with_comparison(sequence: &Sequence, call: &str) -> Sequence {
    let mut sequence = sequence.clone();
    let queries = Call::from_name(call)
        .map_or_else(Vec::new, |call| state::queries_of(call, &sequence.lines));
    if !queries.is_empty() {
        for member in 1..=sequence.setup.members {
            sequence.lines.extend(queries.iter().map(|line| Line {
                member,
                ..line.clone()
            }));
        }
        sequence.lines.push(Line::of_fault(Fault::Restart, 1));
        sequence.lines.extend(queries);
    }
    sequence
}

/// Describes the right behaviour in one sentence.
fn expected(finding: &HuntFinding, twin: Option<&Twin>) -> String {
    let call = finding.failure.request();
    // Only the hunt's own comparisons name a gRPC method.
    let compares_responses = call.contains('/');
    match (finding.failure.guarantee, twin) {
        (Some(Guarantee::ProcessStaysUp), _) => {
            "No request crashes a member: it succeeds, or is rejected with an error.".into()
        }
        (Some(Guarantee::Live), _) => {
            "Every request succeeds, or is rejected with an error.".into()
        }
        (_, Some(twin)) if compares_responses => {
            format!("{call} returns the same response {}.", twin.describe())
        }
        (Some(Guarantee::Durable), _) if compares_responses => {
            format!("{call} returns the same data before and after the restart.")
        }
        _ if compares_responses => format!("{call} returns the same data on every member."),
        (Some(Guarantee::Linearizable), _) => {
            "Each response has exactly the data that the requests before it wrote.".into()
        }
        (Some(guarantee), _) => format!("{}.", reports::capital(guarantee.promise())),
        (None, _) => "etcd's guarantees hold.".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_another_store_starts_that_store_and_is_text() {
        let finding = HuntFinding {
            store: "cmd:mystore --dir {data_dir} --port {client_port}".into(),
            title: "the key a\0b is missing".into(),
            explanation: vec!["\u{1b}[2J".into()],
            ..HuntFinding::default()
        };
        let sequence = Sequence {
            setup: runner::sequence::Setup::of(1, 1),
            lines: vec![Line::new(Call::Put, serde_json::json!({"key": "YQ=="}))],
        };
        let page = page(&finding, &Reproducer::Requests(sequence), "", None);
        for expected in [
            "exec mystore \"--dir\" \"$PWD\"",
            "ask 1 etcdserverpb.KV/Put",
            r"`a\u{0}b`",
        ] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
        assert!(
            !page.contains(['\0', '\u{1b}'])
                && !page.contains(":-etcd")
                && !page.contains("Not tried")
        );
    }

    #[test]
    fn page_of_a_new_finding_lists_the_newest_releases_not_tried() {
        let [a, b, c, d] = NEWEST.each_ref().map(|version| format!("etcd@{version}"));
        let mut finding = HuntFinding {
            store: d,
            tried: vec![ReproductionRate {
                store: b,
                shown: 0,
                runs: 2,
            }],
            ..HuntFinding::default()
        };
        let repro = Reproducer::Scenario(String::new());
        assert!(page(&finding, &repro, "", None).contains(&format!("**Not tried** on {a}, {c}. ")));
        finding.known = Some("etcd #1".into());
        assert!(!page(&finding, &repro, "", None).contains("Not tried"));
    }

    #[test]
    fn a_release_without_the_failure_is_not_listed_as_seen() {
        let rate = |store: &str, shown| ReproductionRate {
            store: store.into(),
            shown,
            runs: 2,
        };
        let finding = HuntFinding {
            tried: vec![rate("a", 2), rate("b", 0), rate("c", 1)],
            known: Some("etcd #1 <b>".into()),
            ..HuntFinding::default()
        };
        let page = page(&finding, &Reproducer::Scenario(String::new()), "", None);
        let expected = "* **Known** as etcd #1 `<b>`.\n* **Seen** on a in 2 of 2 runs, c in 1 of 2 runs.\n\
                        * **Not seen** on b in 2 runs.\n";
        assert!(page.contains(expected), "{page}");
    }
}
