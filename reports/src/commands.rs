//! Builds the shell commands that reports show, ready to be pasted.
//!
//! A command that names a binary is consent to run it, and a stored plan may come from anybody. So only the commands
//! for a plan that the user has already run are complete. For other plans, the reader has to name the store.

use checker::history::words::printable;
use scenarios::bugs;
use scenarios::plan::{Plan, StoreKind};

use crate::{Report, focus};

pub(crate) const RERUN_CAVEAT: &str = "The same plan gives the same requests and faults at the same \
    planned times, but real processes interleave differently each time: a single attempt may not \
    reproduce this result.";

/// The command that repeats the plan in `source`. If the store needs consent, the reader has to name it.
pub fn reproduce_from(source: &str, plan: &Plan) -> String {
    reproduce_elsewhere(source, plan) + &known_flag()
}

/// Like [`reproduce_from`], for a reader who has no other file from this machine.
pub fn reproduce_elsewhere(source: &str, plan: &Plan) -> String {
    let needs_store = plan.needs_consent().contains(&plan.store.spec.as_str())
        && plan.store.kind == StoreKind::Etcd;
    let store = if needs_store { " --store BINARY" } else { "" };
    format!("gauntlet reproduce {}{store}", quoted(source))
}

/// The name of a run's copy of the `--known` file.
pub const KNOWN_FILE: &str = "known-bugs.toml";

/// This process's `--known` flag after a space, or nothing. Without it, a rerun takes the user's known bugs for new ones.
fn known_flag() -> String {
    let flag = |file| format!(" --known={}", quoted(file));
    bugs::users_file().map(flag).unwrap_or_default()
}

pub(crate) fn reproduce(report: &Report<'_>) -> String {
    let plan = report.plan;
    if !plan.is_hunt() {
        return reproduce_from(report.dir, plan);
    }
    let store = if plan.is_plain() {
        &plan.store.spec
    } else {
        "STORE"
    };
    replay(report.dir, plan, store)
}

fn replay(dir: &str, plan: &Plan, store: &str) -> String {
    let requests = quoted(&format!("{dir}/requests.jsonl"));
    let mut command = format!(
        "gauntlet hunt --replay {requests} --store {}",
        quoted(store)
    );
    if let Some(planted) = &plan.planted {
        command += &format!(" --bug {}", quoted(&planted.issue));
    }
    // Unlike `reproduce`, a replay does not read the run's copy by itself.
    if bugs::users_file().is_none() && !bugs::added_entries().is_empty() {
        command += &format!(" --known={}", quoted(&format!("{dir}/{KNOWN_FILE}")));
    }
    command + &known_flag()
}

/// The complete command that repeats the run in `dir`. Use it only for a plan that the user has already run.
pub fn reproduce_trusted(dir: &str, plan: &Plan) -> String {
    if !plan.is_hunt() {
        return format!("gauntlet reproduce {}{}", quoted(dir), rerun_flags(plan));
    }
    let mut words = vec![replay(dir, plan, &plan.store.spec)];
    // These flags name the second store, if the requests need one.
    words.extend(plan.typed.iter().skip(1).map(|flag| quoted(flag)));
    words.join(" ")
}

/// The flags with which `reproduce` and `shrink` execute all of a plan. Each begins with a space.
pub fn rerun_flags(plan: &Plan) -> String {
    let store = plan.tested_store();
    let mut texts = plan.needs_consent();
    if store.kind != StoreKind::Etcd || !texts.contains(&store.spec.as_str()) {
        return allow_flags(&texts);
    }
    // Unlike --allow-command, --store still works after the binary has been rebuilt.
    texts.retain(|text| *text != store.spec);
    format!(" --store {}{}", quoted(&store.spec), allow_flags(&texts))
}

pub fn allow_flags(texts: &[&str]) -> String {
    let flag = |text: &&str| format!(" --allow-command {}", printable(&quoted(text)));
    texts.iter().map(flag).collect()
}

/// Whether the run has a bad crash state that `reproduce` can restart. A new run would leave other states.
pub fn restarts_kept_state(report: Report<'_>) -> bool {
    let record = report.run.crash_states();
    record.is_some_and(|record| focus::kept_window(report.judgement, record).is_some())
}

/// The command for a stored run. If possible it regenerates the plan from its seed, and so needs no files. `None` if
/// only the plan itself can be run, or if that needs the user's consent.
pub(crate) fn run_again(report: &Report<'_>) -> Option<String> {
    let plan = report.plan;
    if plan.is_hunt() || restarts_kept_state(*report) {
        return Some(reproduce(report));
    }
    // Hunts and comparisons compose scenarios that `run` does not know.
    let is_built_in =
        || !plan.scenario.contains(['/', '.']) && scenarios::find(&plan.scenario).is_ok();
    (plan.is_plain() && (!plan.typed.is_empty() || is_built_in())).then(|| typed(plan))
}

/// The command that regenerates this plan, with all original flags. Show it only to the user who typed them.
pub fn typed(plan: &Plan) -> String {
    let (scenario, flags) = match plan.typed.split_first() {
        Some((scenario, flags)) => (scenario, flags),
        None => (&plan.scenario, &[][..]),
    };
    let mut words = vec!["gauntlet", "run", scenario];
    let is_command = plan.store.kind == StoreKind::Command && plan.store.spec.starts_with("cmd:");
    let has_file = is_command && !plan.store.file.is_empty();
    let file = format!("cmd-file:{}", plan.store.file);
    if let Some(endpoints) = plan.store.endpoints() {
        words.extend(["--endpoints", endpoints]);
    } else if has_file {
        words.extend(["--store", &file]);
    } else if !plan.store.spec.is_empty() {
        words.extend(["--store", &plan.tested_store().spec]);
    }
    if let Some(planted) = &plan.planted {
        words.extend(["--bug", &planted.issue]);
    }
    // Older plans have the command and the missing features of a store file, but not its path.
    let lacks = if is_command && !has_file {
        format!("--without={}", plan.store.without.join(","))
    } else {
        String::new()
    };
    let flags = flags.iter().map(String::as_str);
    words.extend(flags.filter(|flag| lacks.is_empty() || !flag.starts_with("--without")));
    words.extend((lacks.len() > "--without=".len()).then_some(lacks.as_str()));
    let seed = plan.seed.to_string();
    words.extend(["--seed", &seed]);
    let has_known = words.iter().any(|word| word.starts_with("--known="));
    let command = words.into_iter().map(quoted).collect::<Vec<_>>().join(" ");
    if has_known {
        command
    } else {
        command + &known_flag()
    }
}

/// Quotes a word for the shell, if necessary.
pub fn quoted(word: &str) -> String {
    let plain = |char: char| char.is_ascii_alphanumeric() || "/._-:=@+,%".contains(char);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_survive_a_shell() {
        assert_eq!(quoted("runs/a/b-1"), "runs/a/b-1");
        assert_eq!(quoted("it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(quoted(""), "''");
    }

    #[test]
    fn a_store_file_is_named_instead_of_its_command() {
        let scenario = scenarios::find("steady").unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        (plan.store.kind, plan.store.spec) = (StoreKind::Command, "cmd:db".into());
        (plan.store.file, plan.store.without) = ("my db.toml".into(), vec!["auth".into()]);
        assert_eq!(
            typed(&plan),
            "gauntlet run steady --store 'cmd-file:my db.toml' --seed 1"
        );
        // A plan that needs no consent must not bring a file into the command.
        plan.store.spec = "embedded".into();
        assert_eq!(
            typed(&plan),
            "gauntlet run steady --store embedded --seed 1"
        );
    }
}
