//! `gauntlet audit`: lists the known bugs of a release, and the upgrades that fix them.

mod endpoints;
mod proof;

use std::cmp::Reverse;
use std::fmt::Write as _;
use std::path::PathBuf;

use checker::verdict::Exit;
use install::Store;
use reports::wrap;
use runner::campaign::resolve;
use runner::system::console::{out, outln};
use runner::system::usage::usage;
use scenarios::bugs::{self, Bug, FIRST, NEWEST, Range, Severity, Source};
use semver::{Prerelease, Version};
use serde::Serialize;

use self::proof::{Proof, prove};
use super::KnownBugs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet audit 3.5.12
  gauntlet audit /usr/bin/etcd --prove
  gauntlet audit --endpoints https://127.0.0.1:2379 --cacert ca.crt --cert client.crt --key client.key

Nothing is installed or run unless you pass --prove, which runs the bugs' scenarios against that
release locally, for at most two minutes. The only request to a running cluster is GET /version.

Exit codes: 0 no known bug affects the release, 1 at least one does, 2 the release is older than
the known-bug list.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// An etcd version, or the path of an etcd binary.
    #[arg(required_unless_present = "endpoints", conflicts_with = "endpoints")]
    store: Option<String>,
    /// Client URLs of a running cluster's members.
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    endpoints: Vec<String>,
    #[command(flatten)]
    tls: endpoints::Tls,
    /// Reproduce the bugs by running the release locally.
    #[arg(long)]
    prove: bool,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print only JSON on standard output, one object per release.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    known: KnownBugs,
}

/// The known bugs of one release, with upgrade advice.
#[derive(Debug, Serialize)]
struct Audit {
    version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// The bugs that affect the release, most severe first.
    bugs: Vec<Row>,
    /// The best upgrade within the release's branch, then the best upgrade overall.
    upgrades: Vec<Upgrade>,
}

#[derive(Debug, Serialize)]
struct Row {
    #[serde(skip)]
    bug: &'static Bug,
    id: &'static str,
    title: &'static str,
    costs: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    workaround: Option<&'static str>,
    severity: &'static str,
    /// The first later release with the fix; `None` while the bug is open.
    #[serde(rename = "mended_in")]
    fixed_in: Option<String>,
    /// The release's branch, if the bug is not fixed in that branch.
    open_in: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proof: Option<Proof>,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let mut exit = Exit::Holds;
    let versions = versions(args)?;
    let releases = Coverage::some(versions.len(), "release(s)");
    for (version, spec) in versions {
        let mut audit = Audit::of(&version);
        if args.prove && !audit.bugs.is_empty() {
            let (subject, out) = (resolve(&spec, &[])?, args.out.join("audit"));
            prove(&subject, &mut audit.bugs, &out, args.json)?;
        }
        if args.json {
            outln!("{}", serde_json::to_string(&audit)?);
        } else {
            out(format_args!("{}", text(&audit)));
        }
        exit = exit.merge(audit.exit(&version));
    }
    let listed = Coverage::some(bugs::record().len(), "known bug(s)");
    Ok(Conclusion::new(exit, releases).and(listed).json(args.json))
}

/// The versions to audit, each with the `--store` value that runs it.
fn versions(args: &Args) -> anyhow::Result<Vec<(Version, String)>> {
    let Some(spec) = &args.store else {
        let with_spec = |version: Version| (version.clone(), format!("etcd@{version}"));
        let asked = endpoints::versions(&args.endpoints, &args.tls)?;
        return Ok(asked.into_iter().map(with_spec).collect());
    };
    if let Ok(version) = spec.trim_start_matches('v').parse::<Version>() {
        let spec = format!("etcd@{version}");
        return Ok(vec![(version, spec)]);
    }
    let named = Store::parse(spec).map_err(|error| usage(error.to_string()))?;
    let version = match named {
        Store::Release(version) => version,
        Store::Binary(_) => resolve(spec, &[])?.pin.version.parse()?,
    };
    Ok(vec![(version, spec.clone())])
}

impl Audit {
    fn of(version: &Version) -> Self {
        let release = Version::new(version.major, version.minor, version.patch);
        let bugs = bugs::of_release(&release);
        let row = |(bug, range)| Row::new(bug, range, &release);
        Self {
            version: version.to_string(),
            note: coverage_note(version, &release),
            upgrades: upgrades(&release, &bugs),
            bugs: bugs.into_iter().map(row).collect(),
        }
    }

    fn exit(&self, version: &Version) -> Exit {
        if !self.bugs.is_empty() {
            Exit::Violated
        } else if *version < FIRST {
            Exit::Inconclusive
        } else {
            Exit::Holds
        }
    }
}

impl Row {
    fn new(bug: &'static Bug, range: &Range, release: &Version) -> Self {
        let within = |to: &Version| (to.major, to.minor) == (release.major, release.minor);
        Self {
            bug,
            id: &bug.id,
            title: &bug.title,
            costs: &bug.costs,
            workaround: bug.workaround.as_deref(),
            severity: bug.severity.name(),
            fixed_in: range.to.as_ref().map(ToString::to_string),
            open_in: (!range.to.as_ref().is_some_and(within))
                .then(|| format!("{}.{}", release.major, release.minor)),
            proof: None,
        }
    }
}

/// A warning if the known-bug list does not fully cover this version.
fn coverage_note(version: &Version, release: &Version) -> Option<String> {
    if *release < FIRST {
        return Some(format!(
            "The known-bug list begins with etcd {FIRST}, so it does not cover {version}."
        ));
    }
    let mut branches = NEWEST.iter();
    let newest =
        branches.find(|newest| (newest.major, newest.minor) == (release.major, release.minor));
    let known = match newest {
        Some(newest) if release <= newest && version.pre == Prerelease::EMPTY => return None,
        Some(newest) if release <= newest => {
            return Some(format!(
                "{version} is judged as {release}; as a pre-release, it may lack some of that release's fixes."
            ));
        }
        Some(newest) => newest,
        None => &NEWEST[NEWEST.len() - 1],
    };
    Some(format!(
        "{version} is newer than the known-bug list, which ends with etcd {known}: some of these bugs may be fixed, and newer bugs are not listed."
    ))
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Upgrade {
    to: String,
    /// Intermediate releases: etcd is upgraded one minor version at a time.
    by_way_of: Vec<String>,
    #[serde(rename = "mends")]
    fixes: usize,
    /// Bugs of the current release that the target also has.
    leaves: Vec<String>,
    /// Bugs that the target has and the current release does not.
    brings: Vec<String>,
}

/// The newest release of the same branch, and the release that fixes the most bugs if that is a different one.
fn upgrades(from: &Version, has: &[(&'static Bug, &'static Range)]) -> Vec<Upgrade> {
    if has.is_empty() {
        return Vec::new();
    }
    let later: Vec<_> = NEWEST.iter().filter(|newest| *newest > from).collect();
    let same = |to: &&&Version| (to.major, to.minor) == (from.major, from.minor);
    let within = later.iter().find(same).map(|to| upgrade(from, to, has));
    let all = later.iter().map(|to| upgrade(from, to, has));
    // On a tie, keep the first, which is the nearest release.
    let best = all.min_by_key(|upgrade| Reverse(rank(upgrade)));
    let best = best.filter(|best| best.fixes > 0 && within.as_ref() != Some(best));
    let within = within.filter(|within| within.fixes > 0);
    within.into_iter().chain(best).collect()
}

fn rank(upgrade: &Upgrade) -> (usize, Reverse<usize>) {
    (upgrade.fixes, Reverse(upgrade.brings.len()))
}

fn upgrade(from: &Version, to: &Version, has: &[(&'static Bug, &'static Range)]) -> Upgrade {
    let had = |bug: &&Bug| has.iter().any(|(other, _)| other.id == bug.id);
    let there = bugs::of_release(to).into_iter().map(|(bug, _)| bug);
    let (leaves, brings): (Vec<&Bug>, Vec<&Bug>) = there.partition(had);
    // A bug that is only known from a report has no known first release.
    let brings = brings.iter().filter(|bug| bug.source != Source::Report);
    let between = NEWEST.iter().filter(|v| *v > from && *v < to);
    Upgrade {
        to: to.to_string(),
        by_way_of: between.map(ToString::to_string).collect(),
        fixes: has.len() - leaves.len(),
        leaves: leaves.iter().map(|bug| bug.name()).collect(),
        brings: brings.map(|bug| bug.name()).collect(),
    }
}

const WIDTH: usize = 80;

fn text(audit: &Audit) -> String {
    let mut text = String::new();
    let (count, version) = (audit.bugs.len(), &audit.version);
    let affected = match count {
        0 => format!("No known bug affects etcd {version}."),
        1 => format!("1 known bug affects etcd {version}."),
        _ => format!("{count} known bugs affect etcd {version}."),
    };
    if audit.upgrades.is_empty() && (count > 0 || audit.note.is_none()) {
        say(&mut text, 0, &affected);
    }
    for (index, upgrade) in audit.upgrades.iter().enumerate() {
        let way = match upgrade.by_way_of.as_slice() {
            [] => String::new(),
            way => format!(", via {}", way.join(" and ")),
        };
        let (to, fixes) = (&upgrade.to, upgrade.fixes);
        let advice = match index {
            0 => format!(
                "Upgrade to {to}{way}: it fixes {fixes} of the {count} known bugs of etcd {version}."
            ),
            _ => format!("{to} fixes the most, {fixes}{way}."),
        };
        say(&mut text, 0, &advice);
        describe_upgrade(&mut text, upgrade);
    }
    if let Some(note) = &audit.note {
        say(&mut text, 0, note);
    }
    if let Some(proven) = proven(&audit.bugs) {
        say(&mut text, 0, &proven);
    }
    for severity in Severity::ALL {
        let of = |row: &&Row| row.bug.severity == *severity;
        for (place, row) in audit.bugs.iter().filter(of).enumerate() {
            if place == 0 {
                let heading = format!("\n{}: {}\n", severity.name(), severity.about());
                text.push_str(&heading);
            }
            describe(&mut text, row);
        }
    }
    text
}

/// Appends a bug's name, fix release, title, impact, workaround and proof.
fn describe(text: &mut String, row: &Row) {
    let name = row.bug.name();
    let fix = match (&row.fixed_in, &row.open_in) {
        (None, _) if row.bug.source == Source::Report => "reported, cause not known".into(),
        (None, _) => "open".into(),
        (Some(release), None) => format!("fixed in {release}"),
        (Some(release), Some(branch)) => format!("open in {branch}, fixed in {release}"),
    };
    let width = WIDTH - 2 - name.len();
    let _ = writeln!(text, "\n  {name}{fix:>width$}");
    say(text, 4, row.title);
    say(text, 4, row.costs);
    if let Some(workaround) = row.workaround {
        say(text, 4, &format!("workaround: {workaround}"));
    }
    if let Some(proof) = &row.proof {
        say(text, 4, &proof.to_string());
    }
}

fn say(text: &mut String, indent: usize, what: &str) {
    for line in wrap(what, WIDTH - indent) {
        let _ = writeln!(text, "{:indent$}{line}", "");
    }
}

/// Appends the bugs that remain after an upgrade, and the bugs that it introduces.
fn describe_upgrade(text: &mut String, upgrade: &Upgrade) {
    if !upgrade.leaves.is_empty() {
        let leaves = upgrade.leaves.len();
        say(
            text,
            2,
            &format!("Still open there: {leaves} of those below."),
        );
    }
    let there = upgrade
        .to
        .parse()
        .map_or_else(|_| Vec::new(), |to| bugs::of_release(&to));
    for name in &upgrade.brings {
        let bug = there.iter().find(|(bug, _)| bug.name() == *name);
        let title = bug.map_or("", |(bug, _)| bug.title.as_str());
        say(text, 2, &format!("New there: {name}, {title}."));
    }
}

fn proven(rows: &[Row]) -> Option<String> {
    let proofs: Vec<_> = rows.iter().filter_map(|row| row.proof.as_ref()).collect();
    let proven = proofs.iter().filter(|proof| proof.is_proven()).count();
    (!proofs.is_empty()).then(|| format!("{proven} of them were proven here, see below."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audit(version: &str) -> (Audit, Exit, String) {
        let version = version.parse().unwrap();
        let audit = Audit::of(&version);
        let (exit, text) = (audit.exit(&version), text(&audit));
        assert!(
            text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
        (audit, exit, text)
    }

    #[test]
    fn a_release_lists_its_bugs_worst_first_with_their_fixes() {
        let (found, exit, text) = audit("3.5.12");
        assert_eq!(exit, Exit::Violated);
        assert_eq!((found.bugs[0].severity, &found.note), ("data", &None));
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].starts_with("Upgrade to 3.5.37: "), "{text}");
        assert!(
            text.contains("New there: etcd #22376, compaction"),
            "{text}"
        );
        let fix = |name: &str| lines.iter().find(|line| line.contains(name)).unwrap();
        assert!(fix("  etcd #17780 ").ends_with(" fixed in 3.5.14"));
        assert!(fix("  etcd #18667 ").ends_with(" open in 3.5, fixed in 3.7.0"));
        assert!(fix("  etcd #18055 ").ends_with(" open"));
    }

    #[test]
    fn versions_outside_the_list_are_reported() {
        let (_, exit, text) = audit("3.3.25");
        assert_eq!(exit, Exit::Inconclusive);
        assert!(
            text.starts_with("The known-bug list begins with etcd 3.4.0"),
            "{text}"
        );
        for version in ["3.5.99", "3.8.0-alpha.0"] {
            let (_, exit, text) = audit(version);
            assert_eq!(exit, Exit::Violated);
            assert!(text.contains(" is newer than the known-bug list"), "{text}");
        }
        assert!(audit("3.6.0-rc.1").2.contains("is judged as 3.6.0"));
    }

    fn of(version: &str) -> Vec<Upgrade> {
        let version = version.parse().unwrap();
        upgrades(&version, &bugs::of_release(&version))
    }

    #[test]
    fn the_branch_comes_first_and_new_bugs_of_an_upgrade_are_listed() {
        let found = of("3.5.5");
        let to: Vec<_> = found.iter().map(|upgrade| upgrade.to.as_str()).collect();
        assert_eq!(to, ["3.5.37", "3.7.5"]);
        assert!(found[0].fixes > 20);
        let brings = ["etcd #22376", "flipped-bit-cuts", "corrupt-for-nothing"];
        assert_eq!(found[0].brings, brings);
        assert_eq!(found[1].by_way_of, ["3.5.37", "3.6.18"]);
        assert!(found[1].fixes > found[0].fixes);
        assert!(found[1].brings.contains(&"etcd #22209".to_owned()));
    }

    #[test]
    fn the_newest_patch_upgrades_only_to_another_branch() {
        let found = of("3.5.37");
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].to, "3.7.5");
        assert_eq!(of("3.7.5"), []);
    }
}
