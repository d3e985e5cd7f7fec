//! In a run with a planted bug or a skipped function, the faulty members and the earliest time of a wrong message are
//! known. No finding, headline or proof may contradict them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use checker::history::words::moment;
use checker::history::{FaultRecord, Phase, ProcessEventKind};
use checker::run::{About, Recorded, Run};
use checker::verdict::{Finding, FindingKind, Guarantee};
use reports::Story;
use store::bugs::Bug;
use testkit::{Extent, sweep};

use self::Cause::{CutLink, Fault, Traffic};
use super::{RUNS, proofs, unpack};

/// What makes a member faulty.
#[derive(Clone, Copy)]
enum Cause {
    /// Being the target of this action of `faults.jsonl`.
    Fault(&'static str),
    /// Being the receiver on a link that is cut in one direction.
    CutLink,
    /// Client requests alone, on every member.
    Traffic,
}

const CAUSES: &[(&str, Cause)] = &[
    ("3.5.16/auth-member-add-14571", Fault("member_add")),
    ("3.5.16/defrag-crash-14685", Fault("kill")),
    ("3.5.5/auth-member-crash", Fault("member_add")),
    ("3.5.5/defrag-crash-of-two", Fault("kill")),
    ("3.6.17/skipped-put", Fault("hit")),
    ("embedded/apply-crash-13766", Fault("kill")),
    ("embedded/auth-crash-11651", Fault("kill")),
    ("embedded/auth-member-add-14571", Fault("member_add")),
    (
        "embedded/auth-stale-permissions-13883",
        Fault("heal_network"),
    ),
    ("embedded/auth-trespass-15815", Traffic),
    ("embedded/auth-trespass-33343", Traffic),
    ("embedded/auth-trespass-33413", Traffic),
    ("embedded/auth-trespass-44283", Traffic),
    ("embedded/auth-trespass-xg4h", Traffic),
    ("embedded/auth-txn-read-18667", Traffic),
    ("embedded/compact-crash-17780", Fault("restart")),
    ("embedded/compact-resume-19179", Fault("restart")),
    ("embedded/compact-rewrite-22376", Traffic),
    ("embedded/defrag-crash-14685", Fault("kill")),
    ("embedded/defrag-crash-hash-skips", Fault("restart")),
    ("embedded/defrag-snapshot-20271", Fault("defragment")),
    ("embedded/deposed-leader-deposed-read", Fault("cut")),
    ("embedded/learner-learner-votes", Fault("kill")),
    ("embedded/lease-expiry-lease-stays", Traffic),
    ("embedded/lease-expiry-watch-silent", Traffic),
    ("embedded/lease-keepalive-early-expiry", Traffic),
    ("embedded/promotion-lost", Fault("restart")),
    ("embedded/quota-22139", Traffic),
    ("embedded/read-index-20418", CutLink),
    ("embedded/steady-old-reads", Traffic),
    ("embedded/steady-prev-kv", Traffic),
    ("embedded/wal-crash-14370", Fault("kill")),
    ("embedded/watch-progress-15220", Traffic),
    ("embedded/watch-slow-17529", Traffic),
    ("embedded/watch-snapshot-15271", Fault("heal_network")),
    ("embedded/watch-snapshot-20221", Fault("heal_network")),
    ("embedded/watch-tombstone-18089", Traffic),
];

/// The time from which each member can be faulty.
struct Truth<'a>(BTreeMap<&'a str, u64>);

impl<'a> Truth<'a> {
    fn of(run: &Run<'a>, cause: Cause) -> Self {
        if let Traffic = cause {
            let start = run.traffic()[0].call;
            return Self(run.ops.iter().map(|op| (op.member, start)).collect());
        }
        let mut faulty = BTreeMap::new();
        for record in &run.recorded.faults.list {
            if let FaultRecord::Fault {
                at,
                action,
                targets,
                detail,
                ..
            } = record
            {
                let members = match (cause, detail.split_once('→')) {
                    (Fault(wanted), _) if action == wanted => {
                        targets.iter().map(String::as_str).collect()
                    }
                    (CutLink, Some((_, receiver))) if action == "cut" => vec![receiver],
                    _ => Vec::new(),
                };
                for member in members {
                    faulty.entry(member).or_insert(*at);
                }
            }
        }
        Self(faulty)
    }

    fn is_faulty(&self, member: &str, at: Option<u64>) -> bool {
        self.0.get(member).is_some_and(|since| Some(*since) <= at)
    }

    /// Whether a statement has a time, at which some member and all that it blames were faulty.
    fn admits(&self, blamed: &[String], at: Option<u64>) -> bool {
        self.0.keys().any(|member| self.is_faulty(member, at))
            && blamed.iter().all(|member| self.is_faulty(member, at))
    }

    fn admits_finding(&self, guarantee: Guarantee, finding: &Finding) -> bool {
        // A comparison of final states lists correct members too, without blaming them.
        let is_comparison = matches!(guarantee, Guarantee::Durable | Guarantee::Converges);
        // None of the bugs invents a value.
        let lacks_writer =
            finding.finding_kind() == Some(FindingKind::NobodyWrote) && finding.cited().count() < 2;
        !lacks_writer
            && self.admits(&finding.odd, finding.at)
            && self.admits(&finding.odd, finding.since.or(finding.at))
            && (is_comparison
                || finding
                    .members
                    .iter()
                    .any(|member| self.is_faulty(member, finding.at)))
    }
}

/// The statements about a process's exit or start, in the summary and in its list of events, for which the run has no
/// such event at that time.
fn unrecorded_process_events(run: &Run<'_>, story: &Story) -> Vec<String> {
    let is_recorded = |member: &str, is_start: bool, text: &str| {
        run.processes().any(|event| {
            event.member == member
                && (event.event == ProcessEventKind::Started) == is_start
                && text.starts_with(&moment(event.at))
        })
    };
    let is_member = |word: &str| run.processes().any(|event| event.member == word);
    let mut wrong = Vec::new();
    for sentence in story.about.split(". ") {
        for (claim, is_start) in [
            (" was killed at ", false),
            (" exited unexpectedly at ", false),
            (", and restarted at ", true),
        ] {
            if let Some((before, time)) = sentence.split_once(claim)
                // The clauses in between can name other members.
                && let Some(subject) = before.split(", during ").next()
                && let Some(subject) = subject.split(", just after ").next()
                && let Some(member) = subject.rsplit(' ').find(|word| is_member(word))
                && !is_recorded(member, is_start, time)
            {
                wrong.push(sentence.to_owned());
            }
        }
    }
    for event in story.context.iter().flat_map(|context| &context.events) {
        let begins = |texts: &[&str]| texts.iter().any(|text| event.text.starts_with(text));
        let is_start = begins(&["was started again"]);
        if (is_start || begins(&["was killed", "killed ", "exited "]))
            && !is_recorded(&event.members[0], is_start, &moment(event.at))
        {
            wrong.push(format!("{event:?}"));
        }
    }
    wrong
}

/// The headline, if it says that a member failed for 30 s although the harness stopped sending requests earlier.
fn unobserved_wait(run: &Run<'_>, story: &Story) -> Option<String> {
    let deadline = run.phase_at(Phase::Liveness)? + 28_000_000_000;
    let is_observed = run.asked().any(|asked| asked.until >= deadline);
    (story.sentence.contains(" 30 s after ") && !is_observed).then(|| story.sentence.clone())
}

/// The statements that any run's own records contradict, whatever its cause.
pub(super) fn contradictions(dir: &Path, story: &Story) -> Vec<String> {
    let recorded = Recorded::read(dir).expect("a run");
    let run = Run::of(&recorded, About::default());
    let mut wrong = unrecorded_process_events(&run, story);
    wrong.extend(unobserved_wait(&run, story));
    let lead = story.proof.as_ref().map_or("", |proof| &proof.lead);
    for (text, sentences_max) in [(story.about.as_str(), 3), (lead, 1)] {
        if text.split(". ").count() > sentences_max {
            wrong.push(format!("too many sentences: {text}"));
        }
    }
    if story.since.is_some() && story.since != story.context.as_ref().map(|context| context.at) {
        wrong.push("the context has another time than the summary".into());
    }
    wrong
}

/// The ways in which a summary's proof fails to show the violation, or to show it on a faulty member.
fn flaws_of_proof(run: &Run<'_>, truth: &Truth<'_>, story: &Story) -> Vec<String> {
    let Some(proof) = &story.proof else {
        let is_crash = run.processes().any(|exit| {
            !exit.is_planned() && story.odd.contains(&exit.member) && Some(exit.at) == story.since
        });
        return Vec::from_iter((!is_crash).then(|| "neither a proof nor a crash".into()));
    };
    let (marked, unmarked): (Vec<_>, Vec<_>) =
        proof.requests.iter().cloned().partition(|row| row.odd);
    let rest = reports::Proof {
        requests: unmarked,
        ..proof.clone()
    };
    let is_faulty = |row: &reports::Request| truth.is_faulty(&row.member, row.until);
    let is_blamed = |row: &reports::Request| story.odd.contains(&row.member);
    let summary = format!("{} {}", story.sentence, story.about);
    let demands = [
        (
            proofs::is_contradiction(run, proof),
            "contradict the guarantees",
        ),
        (
            marked.is_empty() || !proofs::is_contradiction(run, &rest),
            "be consistent without its wrong responses",
        ),
        (marked.iter().all(is_faulty), "mark only faulty members"),
        (
            story.odd.is_empty() || !marked.is_empty() && marked.iter().all(is_blamed),
            "mark the headline's member",
        ),
        (
            marked.iter().all(|row| story.since <= row.until),
            "follow the first sign",
        ),
        (
            proof.requests.iter().any(|row| {
                truth.0.contains_key(row.member.as_str()) && summary.contains(&row.member)
            }),
            "have a faulty member that the summary names",
        ),
    ];
    let unmet = demands.iter().filter(|(is_met, _)| !is_met);
    unmet
        .map(|(_, demand)| format!("the proof must {demand}: {proof:?}"))
        .collect()
}

/// The findings, the headline and the proof of a run that contradict its cause.
fn false_statements(dir: &Path, cause: Cause) -> Vec<String> {
    let recorded = Recorded::read(dir).expect("a run");
    let run = Run::of(&recorded, About::default());
    let truth = Truth::of(&run, cause);
    let (judgement, story) = runner::judging::judge(dir).expect("a run");
    let mut wrong = flaws_of_proof(&run, &truth, &story);
    if !truth.admits(&story.odd, story.since) {
        wrong.push(format!("{} (since {:?})", story.sentence, story.since));
    }
    for check in &judgement.checks {
        for finding in check
            .findings
            .iter()
            .filter(|finding| finding.kind.is_some())
        {
            if !truth.admits_finding(check.guarantee, finding) {
                wrong.push(format!(
                    "{} (at {:?}, blames {:?})",
                    finding.title, finding.at, finding.odd
                ));
            }
        }
    }
    wrong
}

fn every_planted_bug_is_proved_on_a_faulty_member_after_its_cause(extent: Extent) {
    let mut unrecorded = BTreeSet::from_iter(Bug::ALL.iter().map(|bug| bug.id()));
    let mut wrong = BTreeMap::new();
    for (name, cause) in extent.cases(CAUSES, 8) {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&Path::new(RUNS).join(format!("{name}.tar.gz")), dir.path());
        let plan = runner::judging::read_plan(dir.path()).expect("a plan");
        if let Some(planted) = plan.planted {
            unrecorded.remove(planted.issue.as_str());
        }
        wrong.insert(name, false_statements(dir.path(), *cause));
    }
    wrong.retain(|_, statements| !statements.is_empty());
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(
        unrecorded.is_empty() || !extent.is_full(),
        "record a run with each of {unrecorded:?}"
    );
}
sweep!(every_planted_bug_is_proved_on_a_faulty_member_after_its_cause);
