//! `gauntlet list`.

use clap::Args as ClapArgs;
use reports::wrap;
use runner::system::console::outln;
use scenarios::bugs::{self, Bug, Severity};

use crate::cli::conclusion::Conclusion;

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// List the known bugs, most severe first, with the affected releases, the scenarios that reproduce them, and whether
    /// `run --bug` can plant them.
    #[arg(long)]
    bugs: bool,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    if args.bugs {
        list_bugs();
    } else {
        list_scenarios();
    }
    Ok(Conclusion::DONE)
}

fn list_scenarios() {
    for scenario in scenarios::library()
        .iter()
        .chain(scenarios::client_scenarios())
    {
        outln!("{}", scenario.name);
        outln!("    {}", scenario.title);
        if !scenario.issue.is_empty() {
            outln!("    {}", scenario.issue);
        }
        for bug in bugs::record() {
            let is = |name: &String| *name == scenario.name;
            if shown_in(bug).iter().any(is) {
                outln!("    reproduces {bug}: {}", affected_releases(bug));
            } else if bug.sometimes.iter().any(is) {
                outln!("    can show {bug}: {}", affected_releases(bug));
            }
        }
        outln!();
    }
}

fn list_bugs() {
    for severity in Severity::ALL {
        outln!("{}: {}", severity.name(), severity.about());
        outln!();
        for bug in bugs::record()
            .iter()
            .filter(|bug| bug.severity == *severity)
        {
            outln!("{bug}");
            indented(&bug.title);
            indented(&bug.costs);
            if let Some(workaround) = &bug.workaround {
                indented(&format!("workaround: {workaround}"));
            }
            indented(&format!("{}{}", affected_releases(bug), shown_by(bug)));
            let switch = bug.id.parse::<store::bugs::Bug>().is_ok();
            let switch = switch.then(|| "in the embedded store".to_owned());
            let put_back = bug.put_back.as_ref().map(|it| format!("in {}", it.into));
            let planted: Vec<_> = switch.into_iter().chain(put_back).collect();
            if !planted.is_empty() {
                indented(&format!("--bug {}: {}", bug.id, planted.join(", and ")));
            }
            outln!();
        }
    }
}

fn indented(text: &str) {
    for line in wrap(text, 76) {
        outln!("    {line}");
    }
}

fn affected_releases(bug: &Bug) -> String {
    if bug.releases.ranges().is_empty() {
        "only in the embedded store".into()
    } else {
        bug.releases.to_string()
    }
}

fn shown_by(bug: &Bug) -> String {
    let names = |words: &str, names: &[String]| match names {
        [] => String::new(),
        _ => format!("; {words} {}", names.join(", ")),
    };
    names("reproduced by", shown_in(bug)) + &names("sometimes by", &bug.sometimes)
}

/// The scenarios that reproduce a bug: on etcd, or on the embedded store if no etcd release has it.
fn shown_in(bug: &Bug) -> &[String] {
    if bug.releases.ranges().is_empty() {
        bug.switched_on()
    } else {
        &bug.scenarios
    }
}
