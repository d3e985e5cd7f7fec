//! States what a repair loses, before its first step that discards anything.

use checker::history::words::{and, count, printable, verb};
use datadir::ExclusiveData;
use reports::inspection::{Advice, AdviceKind, AdviceStep, FindingKind};
use reports::quoted;

use super::decision::{Method, Outage, Repair};
use super::sources::Source;
use super::steps::{advice, peer_name, step};
use crate::member::InspectedMember;
use crate::salvage::Inputs;

/// The start of each step that states a certain or possible loss.
pub(crate) const LOSS: &str = "Loss: ";

pub(super) fn describe_data(data: &ExclusiveData) -> String {
    let deletions = match data.deletions {
        0 => String::new(),
        deletions => format!(" including {}", count(deletions, "possible deletion")),
    };
    let keys = (data.keys > 0).then(|| describe_keys(data.keys, &data.examples) + &deletions);
    let others = data
        .has_other_changes
        .then(|| "changes to users, roles or leases".to_owned());
    and(keys.into_iter().chain(others))
}

pub(crate) fn describe_keys(keys: usize, examples: &[Vec<u8>]) -> String {
    let shorten = |key: &Vec<u8>| {
        printable(&String::from_iter(
            String::from_utf8_lossy(key).chars().take(60),
        ))
    };
    let more = (keys > examples.len()).then(|| "…".to_owned());
    let examples = Vec::from_iter(examples.iter().map(shorten).chain(more));
    format!("writes to {} ({})", count(keys, "key"), examples.join(", "))
}

impl Outage<'_> {
    /// Steps that list the sources, and what `repair` loses of each.
    pub(super) fn state_losses(&self, repair: Repair) -> Vec<AdviceStep> {
        let mut losses = Vec::from_iter(
            repair
                .source
                .iter()
                .flat_map(|source| self.dropped_data(source)),
        );
        let mut summary = Vec::new();
        if !self.sources.is_empty() {
            summary.push(format!(
                "Data can be recovered from {}.",
                and(self.sources.iter().map(Source::describe))
            ));
        }
        if let Some(source) = repair
            .source
            .filter(|_| losses.is_empty() && self.sources.len() > 1)
        {
            summary.push(format!(
                "Starting from {} keeps every write of the others.",
                source.member.name()
            ));
        }
        let dirs = self.nodes.iter().map(|node| node.member);
        let unusable = Vec::from_iter(
            dirs.filter(|member| member.layout.is_some() && self.source_of(member).is_none()),
        );
        if !unusable.is_empty() {
            let names = and(unusable.iter().map(|member| member.name()));
            summary.push(format!(
                "{names} {} no readable database.",
                verb(unusable.len(), "has", "have")
            ));
        }
        match repair.source {
            _ if repair.method == Method::Rejoin => {
                losses.extend(self.unconfirmed_by_quorum(repair))
            }
            Some(source) => losses.extend(self.missing_from(source)),
            None => losses.push(
                "every write since the backup. Pass the backup too: a WAL may have these writes."
                    .into(),
            ),
        }
        let summary = (!summary.is_empty()).then(|| summary.join(" "));
        let losses = losses.into_iter().map(|loss| format!("{LOSS}{loss}"));
        summary.into_iter().chain(losses).map(step).collect()
    }

    /// What each other source has, and `chosen` lacks. Sources with the same data share a sentence.
    fn dropped_data(&self, chosen: &Source) -> Vec<String> {
        let mut groups: Vec<(Vec<&str>, (ExclusiveData, bool))> = Vec::new();
        for source in &self.sources {
            // What is discarded is the member's database, not its rebuilt form.
            let is_replaced = source.recovered.is_rebuilt && source.member.store.is_some();
            let stored = is_replaced.then(|| Source::read(source.member, self.members, false).ok());
            let forms = std::iter::once(source).chain(stored.iter().flatten());
            let mut dropped = forms.map(|form| (form.exclusive_data(chosen), form.is_doubtful()));
            let Some(dropped) = dropped.find(|(data, _)| !data.is_empty()) else {
                continue;
            };
            match groups.iter_mut().find(|(_, known)| *known == dropped) {
                Some((names, _)) => names.push(source.member.name()),
                None => groups.push((vec![source.member.name()], dropped)),
            }
        }
        let describe = |(names, (data, is_doubtful)): (Vec<&str>, _)| {
            let doubt = if is_doubtful {
                " They may be damage, and not what clients wrote."
            } else {
                ""
            };
            format!(
                "{}, which {} {}.{doubt}",
                describe_data(&data),
                and(&names),
                verb(names.len(), "has", "have")
            )
        };
        groups.into_iter().map(describe).collect()
    }

    /// A warning for a quorum whose files do not show that it has the discarded members' committed writes.
    fn unconfirmed_by_quorum(&self, repair: Repair) -> Option<String> {
        let kept = self.kept_nodes(repair.source);
        let last = kept.iter().map(|node| node.member.progress().1).max();
        let is_ahead = |source: &&Source| {
            source.member.is_in_cluster && Some(source.member.committed()) > last
        };
        let newest = self
            .sources
            .iter()
            .filter(is_ahead)
            .max_by_key(|source| source.member.committed())?;
        let remedy = match self.unread_voters().as_slice() {
            [] => "Their files end earlier, as if they were copied first".to_owned(),
            unread => format!(
                "To check that, also pass the files of {}",
                and(unread.iter().copied().map(peer_name))
            ),
        };
        Some(format!(
            "the writes of {} up to entry {}, unless the remaining members have them. {remedy}. To keep its data instead, add --repair-from {}.",
            newest.member.name(),
            newest.member.committed(),
            quoted(newest.member.name())
        ))
    }

    /// The writes that `source` lacks, or may lack, although no other source has them.
    fn missing_from(&self, source: &Source) -> Vec<String> {
        let (member, revision) = (source.member, source.revision());
        let mut losses = Vec::new();
        if source.is_refuted() || source.recovered.is_damaged {
            losses.push(format!(
                "keys of {} may be missing or wrong. The salvage prints the details.",
                member.name()
            ));
        }
        let assumptions = source.recovered.assumptions.iter();
        losses.extend(assumptions.map(|text| format!("writes may be missing or wrong. {text}")));
        let owner = source.continued_with.unwrap_or(member);
        let peers = self
            .members
            .iter()
            .filter(|other| other.is_data_dir() && other.shares_log_with(owner));
        let committed = peers
            .map(InspectedMember::highest_commit)
            .max()
            .unwrap_or(0);
        let unread = Vec::from_iter(self.unread_voters().into_iter().map(peer_name));
        let reason = if owner.wal.is_none() {
            format!("no WAL continues {}", member.name())
        } else if committed > source.recovered.applied_index {
            format!(
                "the usable entries end at {}, but entry {committed} was committed",
                source.recovered.applied_index
            )
        } else if owner.has(FindingKind::Removed) {
            format!("the cluster went on without {}", owner.name())
        } else if Inputs::new(owner, self.members).has_every_acknowledged_write() {
            return losses;
        } else if unread.is_empty() {
            "too few voters have an intact WAL to rule them out".to_owned()
        } else {
            format!(
                "{} may have them, so pass those files too if they exist",
                and(unread)
            )
        };
        losses.push(format!("any writes after revision {revision}: {reason}."));
        losses
    }

    /// Lists what a repair from each source loses, for the user to choose.
    pub(super) fn offer_choice(&self) -> Advice {
        let mut steps = vec![step(KEEP_FILES)];
        for source in &self.sources {
            let dropped = self.dropped_data(source);
            let consequence = if dropped.is_empty() {
                "loses no write of the other inputs.".to_owned()
            } else {
                format!("loses {}", dropped.join(" It also loses "))
            };
            steps.push(step(format!("Keeping {} {consequence}", source.describe())));
        }
        if !self.nodes.is_empty() {
            steps.push(step(
                "If members ran after their files were copied, stop them and copy the files again. Then repeat this command with --repair-from NAME, to get the commands for the input that you keep. To copy keys from another input later, save it with --salvage, and restore that as a separate cluster.",
            ));
        }
        advice(
            AdviceKind::KeepAll,
            "Decide which data to keep".into(),
            steps,
        )
    }
}

const KEEP_FILES: &str =
    "Stop the clients, and keep a copy of every member's files. Do not replace a member yet.";

/// The advice if the sources could not be compared.
pub(super) fn keep_everything(error: &datadir::Error) -> Advice {
    let cause = format!(
        "The inputs' data could not be compared ({error}). That needs as much space in TMPDIR as a WAL takes. Remove the cause, and inspect them again."
    );
    advice(
        AdviceKind::KeepAll,
        "Keep all files".into(),
        vec![step(KEEP_FILES), step(cause)],
    )
}
