//! The shell commands that show a kept crash state's problem without gauntlet.
//!
//! They cannot reach another etcd: the member listens on Unix sockets in a new directory, and neither it nor etcdctl sees
//! the user's variables. The election timeout leaves time for the Raft message before the member campaigns, and for the
//! query before a lease expires. The archive's name is a pattern, since Prow removes its `.gz`.

use checker::history::words::printable;
use checker::history::{CrashQuery, CrashWindow};
use checker::verdict::FindingKind;
use scenarios::plan::{Plan, StoreKind};

use crate::quoted;

const WITH_QUERY: &str = "It needs curl, and etcd and etcdctl in PATH or as paths in ETCD and ETCDCTL. \
    The Raft message stands in for the other members: it commits the cluster's entries, and lets this member serve alone.";

const WITHOUT_QUERY: &str = "It only unpacks the data directory: no query is known that shows this result on a single \
    member with etcd's default settings. gauntlet reproduce shows it.";

/// The shell commands that start etcd on a window's kept state, and a note on them. `None` if it was not kept.
pub fn kept_state_commands(plan: &Plan, window: &CrashWindow) -> Option<(String, &'static str)> {
    if !window.is_kept || plan.store.kind != StoreKind::Etcd {
        return None;
    }
    Some(match &window.query {
        Some(query) => (script(window, query), WITH_QUERY),
        None => (
            "mkdir crash-state && tar -xf crash-state.tar* -C crash-state".into(),
            WITHOUT_QUERY,
        ),
    })
}

fn word(text: &str) -> String {
    quoted(&printable(text))
}

fn script(window: &CrashWindow, query: &CrashQuery) -> String {
    let name = word(&window.member);
    let cluster = word(&format!("X-Etcd-Cluster-ID: {}", query.cluster_id));
    let search = search(window, query);
    let wrong = comment("Wrong:", &query.wrong);
    let right = comment("Right:", &query.right);
    format!(
        r#"(
  dir=$(mktemp -d) && tar -xf crash-state.tar* -C "$dir" && cd "$dir" || exit
  program() {{ case $1 in /*) ;; */*) printf %s/ "$OLDPWD" ;; esac; printf %s "$1"; }}
  env -i PATH="$PATH" "$(program "${{ETCD:-etcd}}")" --name={name} --data-dir=data \
    --listen-client-urls=unix://client:0 --listen-peer-urls=unix://peer:0 \
    --advertise-client-urls=unix://client:0 --election-timeout=3000 \
    --initial-election-tick-advance=false >etcd.log 2>&1 &
  pid=$!
  trap 'exec 2>/dev/null; kill -9 $pid; wait; rm -r "$dir"' EXIT
  until [ -S peer:0 ] || ! kill -0 $pid 2>/dev/null; do sleep 0.1; done
  curl -sm 30 --unix-socket peer:0 localhost/raft --data-binary @raft-message \
    -H {cluster} -H 'X-Server-Version: 3.4.0' ||
    tail -n 1 etcd.log >&2
  {search}
)
{wrong}
{right}"#
    )
}

fn search(window: &CrashWindow, query: &CrashQuery) -> String {
    let pattern = word(&query.pattern);
    if query.etcdctl.is_empty() {
        // The member may exit only when it applies the message's entries.
        let exits = window.problem.kind == FindingKind::CannotRecover.name();
        let pause = if exits { "sleep 3; " } else { "" };
        return format!("{pause}grep -oe {pattern} etcd.log | head -n 1");
    }
    let arguments: Vec<_> = query
        .etcdctl
        .iter()
        .map(|argument| word(argument))
        .collect();
    format!(
        r#"env -i PATH="$PATH" "$(program "${{ETCDCTL:-etcdctl}}")" --endpoints=unix://client:0 \
    --dial-timeout=30s --command-timeout=30s \
    {} | grep -oe {pattern}"#,
        arguments.join(" ")
    )
}

fn comment(label: &str, output: &str) -> String {
    let output = if output.is_empty() {
        "(no output)"
    } else {
        output
    };
    let lines: Vec<_> = output
        .lines()
        .map(|line| format!("# {label} {}", printable(line)))
        .collect();
    lines.join("\n")
}
