//! Describes the crash states of a run.

use checker::history::words::{count, printable};
use checker::history::{CrashStates, CrashWindow, FileOperation};
use checker::verdict::FindingKind;
use scenarios::plan::{Plan, StoreKind};

use crate::{grouped, quoted};

/// Says how many states were restarted, and how many of them were bad.
pub(crate) fn summary(record: &CrashStates) -> String {
    let restarted = match (record.restarted, record.states) {
        (1, 1) => "The kept crash state was restarted".into(),
        (restarted, states) if restarted == states => format!(
            "All {} states that a crash could leave were restarted",
            grouped(states)
        ),
        (restarted, states) => format!(
            "{} of the {} states that a crash could leave were restarted",
            grouped(restarted),
            grouped(states)
        ),
    };
    let mut text = format!("{restarted}.");
    let only_started: u64 = record.not_compared.values().sum();
    if only_started > 0 {
        text += &format!(" For {only_started} of them, only the start could be checked.");
    }
    if !record.ended_early.is_empty() && record.states > 1 {
        text += &format!(
            " No states were derived {}.",
            printable(&record.ended_early)
        );
    }
    if record
        .windows
        .iter()
        .any(|window| window.failed_control.is_none())
    {
        text += &format!(
            " Found {} of bad states.",
            count(record.windows.len(), "window")
        );
    }
    text
}

fn operation(operation: &FileOperation) -> String {
    let caller = String::from_iter(
        operation
            .functions
            .first()
            .map(|name| format!(" in {name}")),
    );
    format!("{} {}{caller}", operation.verb, operation.path)
}

/// Names the first and last bad operation of a window.
pub(crate) fn span(window: &CrashWindow) -> String {
    let (first, last) = (operation(&window.first), operation(&window.last));
    match window.last.number.saturating_sub(window.first.number) {
        0 => format!("after {first}"),
        later => format!(
            "from {first} to {last}, {} later",
            count(later as usize, "operation")
        ),
    }
}

/// What a restarted member got wrong, and after which operations.
pub(crate) fn about(window: &CrashWindow) -> String {
    let kept = if window.is_kept {
        " The run directory has one of them, which `gauntlet reproduce` restarts."
    } else {
        ""
    };
    let loss = window
        .describe_loss()
        .map(|loss| format!(" {loss}"))
        .unwrap_or_default();
    printable(&format!(
        "{} The bad states are those {}.{loss}{kept}",
        window.problem.text,
        span(window)
    ))
}

/// The shell commands that start etcd on a window's kept state, and what they show. `None` if it was not kept.
pub fn kept_state_commands(plan: &Plan, window: &CrashWindow) -> Option<(String, &'static str)> {
    let expected = match FindingKind::from_name(&window.problem.kind)? {
        FindingKind::CannotRecover => "etcd exits with the same error.",
        _ => {
            "The flag lets the member serve without its peers, up to its WAL's commit index. Read it with etcdctl."
        }
    };
    let force = if window.problem.kind == FindingKind::CannotRecover.name() {
        ""
    } else {
        " --force-new-cluster"
    };
    let commands = format!(
        "cd \"$(mktemp -d)\" && tar -xzf \"$OLDPWD/crash-state.tar.gz\" &&\n  \"${{ETCD:-etcd}}\" --name={} --data-dir=data{force}",
        printable(&quoted(&window.member))
    );
    (window.is_kept && plan.store.kind == StoreKind::Etcd).then_some((commands, expected))
}
