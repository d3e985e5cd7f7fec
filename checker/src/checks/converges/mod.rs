//! Converges: after healing and quiet, every member holds the same revision, hash and content.
//!
//! Evidence: [`Purpose::ConvergenceStatus`] (the last two rounds that asked every member),
//! `ConvergenceHash` and `ConvergenceContent`. Members that were removed are left out; learners are
//! left out of the hashes, which they refuse.
//!
//! Applied index and revision of a Status are not read atomically, so a member counts as quiet
//! only if both were the same in two rounds. Members are compared where their state is a function
//! of what is equal among them: at the same applied index, or at the same revision.

mod content;
mod hash;

use std::collections::BTreeMap;

use super::at_rest::{Contents, Quiet, Settled};
use super::findings::{Findings, Found};
use crate::history::words::{and, count, ms, verb};
use crate::history::{Phase, Purpose, Response};
use crate::run::Run;
use crate::verdict::{Finding, FindingKind};

/// What is added where members stand against as many others.
const TIE: &str =
    "No side has more members than the others, so which one is wrong cannot be decided from this.";

pub(super) fn judge(run: &Run<'_>) -> Found {
    let roster = run.roster();
    let members = roster.members();
    let mut findings = Findings::default();
    let asked = run.asked_for(Purpose::ConvergenceStatus).next().is_some()
        || run.asked_for(Purpose::ConvergenceContent).next().is_some();
    if !asked || members.is_empty() {
        findings.undecided(Finding::new(
            "nobody looked whether the members converged: the run has no reads of their state at the end",
            vec!["The run was cut short, or failed, before its final phase.".to_owned()],
        ));
        return findings.found(String::new(), &[]);
    }
    if members.len() == 1 {
        return Found::NotRun("there is one member in the end, and nothing to compare it with");
    }
    let quiet = Quiet::of(run, &roster);
    let contents = Contents::of(run, &roster);
    revisions(&quiet, &mut findings);
    downgrades(&quiet, &mut findings);
    if run.about.no_hashes {
        findings.not_judged(members.len(), "hash value", "the store has no HashKV");
    } else {
        hash::compare(run, &roster, &quiet, &contents, &mut findings);
    }
    findings.judged(contents.serializable.len(), "member");
    content::compare(&quiet, &contents, &mut findings);

    if findings.is_broken() {
        findings.remark(own_checks(run));
    }

    let mut holds = format!("{} hold the same content", and(&members));
    if let Some((applied, group)) = quiet.groups.last_key_value() {
        let revision = group.first().map_or(0, |settled| settled.revision);
        holds = format!("{holds} at revision {revision} and applied index {applied}");
    }
    let keys = contents
        .serializable
        .values()
        .map(|content| content.keys.len())
        .max();
    let figures = [
        ("members", members.len() as u64),
        ("status_rounds", quiet.rounds as u64),
        ("keys", keys.unwrap_or(0) as u64),
    ];
    findings.found(holds, &figures)
}

/// Whether the store's own corruption checks had noticed, which is no part of the verdict.
fn own_checks(run: &Run<'_>) -> Finding {
    let noticed = run.ops.iter().find_map(|op| match op.response()? {
        Response::Status(status) => {
            let alarm = status
                .errors
                .iter()
                .find(|error| error.contains("CORRUPT"))?;
            Some((op, alarm))
        }
        _ => None,
    });
    let began = run.phase_at(Phase::Traffic).unwrap_or_default();
    match noticed {
        Some((op, alarm)) => {
            let after = ms(op.latest().saturating_sub(began));
            let title = format!(
                "the store had noticed by itself, at the latest {after} after traffic began"
            );
            let why = format!("{} stated {alarm:?}.", op.member);
            Finding::new(title, vec![why]).citing([op.id])
        }
        None => Finding::new(
            "the store had not noticed by itself: no member stated a CORRUPT alarm",
            vec![
                "etcd checks only if configured, by --corrupt-check-time and its feature gates."
                    .to_owned(),
            ],
        ),
    }
}

fn revisions(quiet: &Quiet<'_>, findings: &mut Findings) {
    for (applied, group) in &quiet.groups {
        let mut camps: BTreeMap<i64, Vec<&Settled<'_>>> = BTreeMap::new();
        for settled in group {
            camps.entry(settled.revision).or_default().push(settled);
        }
        for odd in odd_camps(&camps) {
            let side = match odd.state < odd.usual {
                // Where no side has more members, none is the one to compare with.
                _ if !odd.against_most => "apart",
                true => "behind",
                false => "ahead",
            };
            findings.broken_in(FindingKind::Revision, side, odd_revision(*applied, &odd));
        }
    }
    if quiet.groups.len() > 1 {
        let stands: Vec<_> = quiet
            .groups
            .iter()
            .map(|(applied, group)| {
                let names: Vec<_> = group.iter().map(|settled| settled.member).collect();
                format!("{} at {applied}", and(&names))
            })
            .collect();
        findings.undecided(Finding::new(
            format!("applied indexes never became equal: {}", and(&stands)),
            vec![
                "A member that has applied less may differ rightly, so members at different applied indexes were not compared by revision.".to_owned(),
                "Whether a member that lags may still lag is judged as liveness.".to_owned(),
            ],
        ));
    }
    for (member, why) in &quiet.unsettled {
        let title = format!("{member}'s revision could not be judged: {why}");
        let needed = "Two equal answers to Status in a row are needed of each member.";
        findings.undecided(Finding::new(title, vec![needed.into()]).about(&[member]));
    }
}

/// A downgrade begins and ends by entries of the log, as every write does.
fn downgrades(quiet: &Quiet<'_>, findings: &mut Findings) {
    for (applied, group) in &quiet.groups {
        let mut camps: BTreeMap<&str, Vec<&Settled<'_>>> = BTreeMap::new();
        for settled in group {
            if let Some(to) = settled.downgrade_to {
                camps.entry(to).or_default().push(settled);
            }
        }
        if camps.len() < 2 {
            continue;
        }
        let stands = camps.iter().map(|(to, camp)| {
            let names: Vec<_> = camp.iter().map(|settled| settled.member).collect();
            match *to {
                "" => format!("{} of none", and(&names)),
                to => format!("{} of one to {to}", and(&names)),
            }
        });
        let stands: Vec<_> = stands.collect();
        let stands = and(&stands);
        let title = format!("members disagree on the downgrade that is under way: {stands}");
        let all = || camps.values().flatten();
        let odd = Finding::new(title, Vec::new())
            .by_rule(format!(
                "All had applied the log up to {applied}, and it is in the log when a downgrade begins and ends."
            ))
            .about(&Vec::from_iter(all().map(|settled| settled.member)))
            .observed(all().map(|settled| settled.observation))
            .seen(all().map(|settled| settled.at).max().unwrap_or_default());
        findings.broken(FindingKind::Downgrade, odd);
    }
}

/// Members that share a state, and those that they are measured against.
pub(super) struct Odd<'c, K, T> {
    pub(super) state: &'c K,
    pub(super) camp: &'c [T],
    pub(super) usual: &'c K,
    pub(super) others: &'c [T],
    /// Whether no other camp is as large as the others'.
    pub(super) against_most: bool,
}

/// All camps but the largest; on a tie the first is the measure.
pub(super) fn odd_camps<K: Ord, T>(camps: &BTreeMap<K, Vec<T>>) -> Vec<Odd<'_, K, T>> {
    let size = camps.values().map(Vec::len).max().unwrap_or(0);
    let mut largest = camps.iter().filter(|(_, camp)| camp.len() == size);
    let Some((usual, others)) = largest.next() else {
        return Vec::new();
    };
    let against_most = largest.next().is_none();
    let odd = camps.iter().filter(|(state, _)| *state != usual);
    odd.map(|(state, camp)| Odd {
        state,
        camp,
        usual,
        others,
        against_most,
    })
    .collect()
}

impl<K, T> Odd<'_, K, T> {
    /// Accuses the odd ones, by name, if they stand against a majority.
    pub(super) fn accused(&self, finding: Finding, names: &[&str]) -> Finding {
        match self.against_most {
            true => finding.accusing(names),
            false => finding.about(names).because(TIE),
        }
    }
}

fn odd_revision(applied: u64, camps: &Odd<'_, i64, &Settled<'_>>) -> Finding {
    let (revision, other) = (*camps.state, *camps.usual);
    let names: Vec<_> = camps.camp.iter().map(|settled| settled.member).collect();
    let rest = camps.others.iter().map(|settled| settled.member);
    let distance = usize::try_from(revision.abs_diff(other)).unwrap_or(usize::MAX);
    let distance = count(distance, "revision");
    let (odd, usual) = (and(&names), and(rest));
    let (direction, why) = match revision < other {
        true => (
            "behind",
            format!("{odd} left out the effect of entries that {usual} applied."),
        ),
        false => (
            "ahead",
            format!("{odd} applied entries, or repeated them, where {usual} did not."),
        ),
    };
    let is = verb(names.len(), "is", "are");
    let title = format!(
        "{odd} {is} at revision {revision} and {usual} at {other}, all at applied index {applied}: {distance} {direction}"
    );
    let found = Finding::new(title, Vec::new())
        .because(format!(
            "Two rounds of Status in a row gave {odd} at revision {revision} and {usual} at revision {other}, all at applied index {applied}."
        ))
        .by_rule("The same applied index means the same entries of the log, and each entry raises the revision on every member or on none, so these revisions must be equal.")
        .because(why);
    let both = || camps.camp.iter().chain(camps.others);
    let at = both().map(|settled| settled.at).max().unwrap_or_default();
    camps
        .accused(found, &names)
        .because(format!("The last of these answers arrived at {}.", ms(at)))
        .observed(both().map(|settled| settled.observation))
        .of_revisions(&[revision, other])
        .seen(at)
}
