//! Renders audits for a terminal.

use checker::history::words::{and, count, printable};
use client::connect::query_failure;
use reports::wrap_words;
use scenarios::bugs::{self, Severity, Source};

use crate::audit::upgrade::Upgrade;
use crate::audit::{AffectingBug, Audit, MemberVersion, branch_of, same_branch};

const WIDTH: usize = 80;
/// The maximum number of lines in the short form of an audit, so that it fits on one terminal screen.
const SCREEN_LINES: usize = 24;

#[derive(Default)]
struct Lines(Vec<String>);

impl Lines {
    fn paragraph(&mut self, indent: usize, text: &str) {
        let lines = wrap_words(&printable(text), WIDTH - indent).into_iter();
        self.0.extend(lines.map(|line| " ".repeat(indent) + &line));
    }

    fn blank(&mut self) {
        if !self.0.is_empty() {
            self.0.push(String::new());
        }
    }

    fn columns(&mut self, left: &str, right: &str) {
        let width = (WIDTH - 3).saturating_sub(left.chars().count());
        self.0.push(printable(&format!("  {left} {right:>width$}")));
    }

    fn members(&mut self, members: &[MemberVersion]) {
        for MemberVersion { address, version } in members {
            let line = match version {
                Ok(version) => format!("{address} runs etcd {version}."),
                Err(why) => query_failure(address, why) + ".",
            };
            self.paragraph(0, &line);
        }
    }
}

/// The advice for each release, then as many of their data-loss bugs as fit on one screen.
pub(crate) fn first_screen(audits: &[Audit], members: &[MemberVersion]) -> String {
    let mut lines = Lines::default();
    lines.members(members);
    lines.blank();
    for audit in audits {
        lines.paragraph(0, &advice(audit));
        if audits.len() == 1 {
            for sentence in minor_upgrade(audit) {
                lines.paragraph(0, &sentence);
            }
        }
        if let Some(note) = &audit.note {
            lines.paragraph(0, note);
        }
    }
    let mut all: Vec<&AffectingBug> = Vec::new();
    for bug in audits.iter().flat_map(|audit| &audit.bugs) {
        if all.iter().all(|listed| listed.id != bug.id) {
            all.push(bug);
        }
    }
    let mut data_loss = all.clone();
    data_loss.retain(|bug| bug.bug.severity == Severity::Data);
    data_loss.sort_by_key(|bug| (!bug.is_fixable(), bug.url.is_none()));

    let mut listed = 0;
    for bug in &data_loss {
        let mut entry = Lines::default();
        if listed == 0 {
            entry.0.push(String::new());
            entry.paragraph(0, "Bugs that lose data or make members diverge:");
        }
        entry.columns(bug.url.as_deref().unwrap_or(bug.id), &status(bug));
        entry.paragraph(4, bug.title);
        // The footer takes two lines.
        if lines.0.len() + entry.0.len() + 2 > SCREEN_LINES {
            break;
        }
        lines.0.extend(entry.0);
        listed += 1;
    }
    if !all.is_empty() {
        let unlisted = match data_loss.len() - listed {
            0 => String::new(),
            unlisted => format!(" ({unlisted} of them affecting data)"),
        };
        let rest = count(all.len() - listed, "more bug");
        lines.blank();
        lines.paragraph(
            0,
            &format!("--all lists {rest}{unlisted}, with workarounds."),
        );
    }
    lines.0.join("\n")
}

/// The advice and every bug of each release.
pub(crate) fn all_bugs(audits: &[Audit], members: &[MemberVersion]) -> String {
    let mut lines = Lines::default();
    lines.members(members);
    for audit in audits {
        lines.blank();
        let sentences = [advice(audit)].into_iter().chain(minor_upgrade(audit));
        for sentence in sentences.chain(audit.note.clone()).chain(proven(audit)) {
            lines.paragraph(0, &sentence);
        }
        for upgrade in &audit.upgrades {
            list_new_bugs(&mut lines, upgrade);
        }
        for group in audit
            .bugs
            .chunk_by(|left, right| left.severity == right.severity)
        {
            let severity = group[0].bug.severity;
            lines.blank();
            lines.paragraph(0, &format!("{}: {}", severity.name(), severity.about()));
            for bug in group {
                describe(&mut lines, bug);
            }
        }
    }
    lines.0.join("\n")
}

/// Says whether to upgrade to a patch release of the same minor version, and how many known bugs that fixes.
fn advice(audit: &Audit) -> String {
    let version = &audit.version;
    let bugs = count(audit.bugs.len(), "known bug");
    let mut upgrades = audit.upgrades.iter();
    if let Some(patch) = upgrades.find(|upgrade| same_branch(&upgrade.to, version)) {
        let Upgrade { to, fixes, .. } = patch;
        let new = introduces(patch);
        format!("Upgrade to {to}: it fixes {fixes} of the {bugs} of etcd {version}{new}.")
    } else if !audit.is_covered() {
        format!("{version} cannot be audited.")
    } else if audit.bugs.is_empty() {
        format!("No known bug affects etcd {version}.")
    } else if audit.bugs.iter().any(AffectingBug::is_fixable) {
        format!("etcd {version} has {bugs}, and a later patch release fixes some.")
    } else if bugs::NEWEST.contains(version) {
        let branch = branch_of(version);
        format!("etcd {version} is the newest release of {branch}. It has {bugs}.")
    } else {
        format!("etcd {version} has {bugs}, and no patch release is known to fix any.")
    }
}

fn introduces(upgrade: &Upgrade) -> String {
    match (upgrade.brings.len(), upgrade.brings_data_loss) {
        (0, _) => String::new(),
        (all, 0) => format!(", and introduces {all}"),
        (all, data_loss) => format!(", and introduces {all} ({data_loss} affecting data)"),
    }
}

/// Describes the bugs that the best upgrade to a later minor version fixes and introduces.
fn minor_upgrade(audit: &Audit) -> Vec<String> {
    let mut upgrades = audit.upgrades.iter();
    let Some(upgrade) = upgrades.find(|upgrade| !same_branch(&upgrade.to, &audit.version)) else {
        return Vec::new();
    };
    let Upgrade { to, fixes, .. } = upgrade;
    let new = introduces(upgrade);
    if !upgrade.recommended {
        return vec![format!(
            "Another minor release is not a clear gain: the best, {to}, fixes {fixes}{new}."
        )];
    }
    let via = match upgrade.by_way_of.as_slice() {
        [] => String::new(),
        steps => format!(", via {}", and(steps)),
    };
    let mut sentences = vec![format!("Consider {to}{via}: it fixes {fixes}{new}.")];
    if audit.version.minor < 6 && to.minor >= 6 {
        let warning = "3.6 does not start on v2 data: run `etcdutl check v2store` on 3.5 first.";
        sentences.push(warning.into());
    }
    sentences
}

fn list_new_bugs(lines: &mut Lines, upgrade: &Upgrade) {
    let mut new = bugs::of_release(&upgrade.to);
    new.retain(|(bug, _)| upgrade.brings.contains(&bug.name()));
    if !new.is_empty() {
        lines.blank();
        lines.paragraph(0, &format!("New in {}:", upgrade.to));
    }
    for (bug, _) in new {
        lines.paragraph(2, &format!("{bug}: {}.", bug.title));
    }
}

fn status(bug: &AffectingBug) -> String {
    match (&bug.fixed_in, &bug.open_in) {
        (None, _) if bug.bug.source == Source::Report => "reported, cause not known".into(),
        (None, _) => "open".into(),
        (Some(release), None) => format!("fixed in {release}"),
        (Some(release), Some(branch)) => format!("open in {branch}, fixed in {release}"),
    }
}

/// Appends a bug's name, fix release, title, impact, workaround, link and proof.
fn describe(lines: &mut Lines, bug: &AffectingBug) {
    lines.blank();
    lines.columns(&bug.bug.name(), &status(bug));
    lines.paragraph(4, bug.title);
    lines.paragraph(4, bug.costs);
    let workaround = bug.workaround.map(|text| format!("workaround: {text}"));
    let proof = bug.proof.as_ref().map(ToString::to_string);
    for line in [workaround, bug.url.clone(), proof].iter().flatten() {
        lines.paragraph(4, line);
    }
}

fn proven(audit: &Audit) -> Option<String> {
    let proofs = Vec::from_iter(audit.bugs.iter().filter_map(|bug| bug.proof.as_ref()));
    let proven = proofs.iter().filter(|proof| proof.is_proven()).count();
    (!proofs.is_empty()).then(|| format!("{proven} of its bugs were proven here, see below."))
}

#[cfg(test)]
mod tests {
    use semver::Version;

    use super::*;
    use crate::audit::tests::audit;

    #[test]
    fn the_first_screen_of_every_release_fits_and_links_data_loss_bugs() {
        for newest in &bugs::NEWEST {
            for patch in 0..=newest.patch + 1 {
                let audit = Audit::of(&Version::new(3, newest.minor, patch));
                let text = first_screen(&[audit], &[]);
                assert!(text.lines().count() <= SCREEN_LINES, "{text}");
                assert!(text.lines().all(|line| line.chars().count() <= WIDTH));
            }
        }
        let text = first_screen(&[audit("3.5.12")], &[]);
        assert!(text.starts_with("Upgrade to 3.5.37: "), "{text}");
        assert!(text.contains("etcd/issues/17780 "), "{text}");
        let text = first_screen(&[audit("3.5.37")], &[]);
        assert!(text.contains("newest release of 3.5") && !text.contains("Upgrade"));
    }

    #[test]
    fn a_mixed_cluster_gets_one_screen_with_a_line_for_each_member() {
        let member = |address: &str, version: &str| MemberVersion {
            address: address.into(),
            version: version.parse().map_err(|_| "connection refused".into()),
        };
        let members = [
            member("a:1", "3.5.1"),
            member("b:1", "3.6.2"),
            member("c:1", ""),
        ];
        let text = first_screen(&[audit("3.5.1"), audit("3.6.2")], &members);
        assert!(text.lines().count() <= SCREEN_LINES, "{text}");
        for part in ["b:1 runs etcd 3.6.2", "c:1 could not be", "Upgrade to 3.6."] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn the_full_list_has_every_bug_with_its_fix() {
        let text = all_bugs(&[audit("3.5.12")], &[]);
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH));
        assert!(text.contains("New in 3.5.37:\n  etcd #22376: "), "{text}");
        let line = |name: &str| text.lines().find(|line| line.starts_with(name)).unwrap();
        assert!(line("  etcd #17780 ").ends_with(" fixed in 3.5.14"));
        assert!(line("  etcd #18667 ").ends_with(" open in 3.5, fixed in 3.7.0"));
        assert!(line("  etcd #18055 ").ends_with(" open"));
    }
}
