//! Builds the shell commands that reports show, ready to be pasted.

use scenarios::plan::{Plan, StoreKind};

use crate::Report;

pub(crate) const RERUN_CAVEAT: &str = "The same plan gives the same requests and faults at the same \
    planned times, but real processes interleave differently each time: a single attempt may not \
    reproduce this result.";

/// The command that repeats the plan in `source`. If the store needs consent, the reader has to name it.
pub(crate) fn reproduce_from(source: &str, plan: &Plan) -> String {
    let needs_store = plan.needs_consent().contains(&plan.store.spec.as_str())
        && plan.store.kind == StoreKind::Etcd;
    let store = if needs_store { " --store BINARY" } else { "" };
    format!("gauntlet reproduce {}{store}", quoted(source))
}

pub(crate) fn reproduce(report: &Report<'_>) -> String {
    let plan = report.plan;
    if !plan.is_hunt() {
        return reproduce_from(report.dir, plan);
    }
    let requests = quoted(&format!("{}/requests.jsonl", report.dir));
    let store = if plan.is_plain() {
        quoted(&plan.store.spec)
    } else {
        "STORE".into()
    };
    let bug = plan
        .planted
        .iter()
        .map(|bug| format!(" --bug {}", quoted(&bug.issue)));
    format!(
        "gauntlet hunt --replay {requests} --store {store}{}",
        String::from_iter(bug)
    )
}

/// The command that regenerates the run's plan from its seed. `None` if running the plan needs the user's explicit
/// consent, since nobody should paste such a command without reading it.
pub(crate) fn run_again(report: &Report<'_>) -> Option<String> {
    if report.plan.is_hunt() {
        return Some(reproduce(report));
    }
    report.plan.is_plain().then(|| typed(report.plan))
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
    words.extend(["--seed", &plan.seed]);
    words.into_iter().map(quoted).collect::<Vec<_>>().join(" ")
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
