//! Adapts a plan to the flags that its members' binaries accept.
//!
//! A rejected flag is tried with and without the `experimental-` prefix, and as a feature gate. If no spelling works:
//!
//! * A flag of the user's, or one for a member's name, directory or addresses, is a usage error.
//! * A flag that a built-in scenario, a step or TLS needs causes the scenario to be skipped.
//! * For `--snapshot-count`, `--heartbeat-interval` and `--election-timeout`, etcd's default is used. A scenario that
//!   sets another value is skipped.
//! * A flag that the harness adds by itself, or that a hunt picks, is omitted.
//!
//! In three cases a scenario runs without a flag that it sets, and the result says so: the flag is known to be newer
//! than the binary; it is `--max-snapshots`, which etcd's main branch has dropped; or it only makes an event more
//! frequent in a built-in `states-*` scenario.
//!
//! A wrapper script or a `cmd:` store may change etcd's flags, so the checks that depend on them are off. They cover
//! the quota, the causes of alarms and compactions, limits on requests and learners, client URLs, the minimum lease
//! TTL, and lease checkpoints.

use install::{FlagSet, Spelling};
use scenarios::plan::{Action, ConfiguredBy, ListenerKind, Note, Plan, StoreKind};
use scenarios::stores::flags;
use scenarios::workloads::is_tuning_flag;

use crate::cluster::Program;

/// The flags that every binary must accept. Without them, members would share etcd's default ports and directory.
pub(super) const REQUIRED_FLAGS: [&str; 7] = [
    "--name",
    "--data-dir",
    "--listen-client-urls",
    "--advertise-client-urls",
    "--listen-peer-urls",
    "--initial-advertise-peer-urls",
    "--initial-cluster",
];

/// etcd's default `--heartbeat-interval` and `--election-timeout`, in milliseconds.
const DEFAULT_TIMING: (u64, u64) = (100, 1000);

/// etcd's default `--snapshot-count`. Scenarios set this or more to avoid snapshots.
const DEFAULT_SNAPSHOT_COUNT: u64 = 10_000;

/// The note of a plan whose store cannot have its constants shrunk.
pub const SHRINK_LEFT_OUT: &str = "`shrink`, which needs etcd's own executable, without a wrapper";

/// A flag that a plan needs and one of its binaries does not accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingFlag {
    pub(crate) flag: String,
    pub message: String,
}

/// Records the flags that a binary lacks and that can be omitted, and returns those that the plan needs.
///
/// `is_stated` tells whether the user set a `[cluster]` field. If not, a missing flag falls back to etcd's default.
pub fn fit_flags<'a>(
    plan: &mut Plan,
    programs: impl IntoIterator<Item = &'a Program>,
    is_stated: impl Fn(&str) -> bool,
) -> Vec<MissingFlag> {
    let mut missing = Vec::from_iter(unsupported_setting(plan));
    let may_be_wrapped =
        plan.store.spec != super::EMBEDDED && !plan.store.spec.starts_with("etcd@");
    for program in programs {
        if plan.cluster.shrink && may_be_wrapped && !program.can_shrink() {
            plan.note_left_out(SHRINK_LEFT_OUT.into());
        }
        let Some(set) = program.arguments.flag_set() else {
            continue;
        };
        let store = if set.is_own_build() {
            program.binary.display().to_string()
        } else if plan.store.kind == StoreKind::Etcd {
            format!("etcd {}", program.version)
        } else {
            "this store".to_owned()
        };
        let mut add = |flag: &str, message: String| {
            let flag = flag.to_owned();
            let new = MissingFlag { flag, message };
            missing.extend((!missing.contains(&new)).then_some(new));
        };
        for flag in set.missing() {
            match needed_by(plan, flag, &is_stated) {
                Some(part) => add(flag, format!("{part} needs {flag}, which {store} lacks")),
                None => use_default(plan, flag),
            }
        }
        let forces = |action: &Action| matches!(action, Action::ForceNewCluster { .. });
        let of_steps = has_step(plan, forces).then(|| "--force-new-cluster".to_owned());
        let of_listeners = plan
            .cluster
            .listeners
            .clone()
            .into_iter()
            .map(listener_flag);
        let of_members: Vec<_> = plan.cluster.all_flags().cloned().collect();
        for flag in of_members.into_iter().chain(of_steps).chain(of_listeners) {
            match set.spell(&flag) {
                Spelling::Accepted(_) => {}
                Spelling::TooNew => plan.note_omitted_flag(flags::name(&flag), &store),
                Spelling::Rejected(_) if is_tuning_flag(plan, &flag) => {
                    plan.note_omitted_flag(flags::name(&flag), &store);
                    plan.cluster.flags.retain(|other| *other != flag);
                }
                Spelling::Rejected(error) => add(&flag, format!("{store} rejects {flag}: {error}")),
            }
        }
    }
    missing
}

/// A flag that a binary accepts if it supports this kind of listener.
pub(super) fn listener_flag(kind: ListenerKind) -> String {
    format!("{}=http://127.0.0.1:0", kind.flag())
}

/// Finds a field of `[cluster]` that this kind of store does not support.
fn unsupported_setting(plan: &Plan) -> Option<MissingFlag> {
    let (cluster, is_etcd) = (&plan.cluster, plan.store.kind == StoreKind::Etcd);
    let (field, need) = if !is_etcd && cluster.configured_by != ConfiguredBy::Flags {
        ("cluster.configured_by", "a binary of etcd as the store")
    } else if !is_etcd && !cluster.listeners.is_empty() {
        ("cluster.listeners", "a binary of etcd as the store")
    } else {
        return None;
    };
    Some(MissingFlag {
        flag: field.to_owned(),
        message: format!("{field} needs {need}"),
    })
}

/// Enables etcd's assertions if one of the binaries is a custom build rather than a release.
pub fn enable_assertions<'a>(plan: &mut Plan, programs: impl IntoIterator<Item = &'a Program>) {
    let programs = programs.into_iter();
    let mut sets = programs.filter_map(|program| program.arguments.flag_set());
    if sets.any(FlagSet::is_own_build) {
        plan.enable_assertions();
    }
}

/// Describes the part of the plan that needs this flag, which the harness sets. `None` if the flag can be omitted.
fn needed_by(plan: &Plan, flag: &str, is_stated: impl Fn(&str) -> bool) -> Option<&'static str> {
    let cluster = &plan.cluster;
    let (part, needed) = match flag {
        "--heartbeat-interval" | "--election-timeout" => (
            "the scenario's timing",
            (cluster.heartbeat_ms, cluster.election_ms) != DEFAULT_TIMING
                && (is_stated("heartbeat") || is_stated("election")),
        ),
        "--snapshot-count" => (
            "cluster.snapshot_count",
            cluster.snapshot_count < DEFAULT_SNAPSHOT_COUNT && is_stated("snapshot_count"),
        ),
        "--initial-cluster-state" => (
            "the step member_add",
            has_step(plan, |action| matches!(action, Action::MemberAdd { .. })),
        ),
        _ => ("TLS", cluster.tls && flags::is_for_tls(flag)),
    };
    needed.then_some(part)
}

/// Updates the plan to etcd's default value for a flag that is omitted, because checks derive time limits from the
/// plan.
fn use_default(plan: &mut Plan, flag: &str) {
    let cluster = &mut plan.cluster;
    let fields: &[&str] = match flag {
        "--heartbeat-interval" | "--election-timeout" => {
            (cluster.heartbeat_ms, cluster.election_ms) = DEFAULT_TIMING;
            &["cluster.heartbeat_ms", "cluster.election_ms"]
        }
        "--snapshot-count" => {
            cluster.snapshot_count = DEFAULT_SNAPSHOT_COUNT;
            &["cluster.snapshot_count"]
        }
        _ => &[],
    };
    for note in &mut plan.notes {
        if fields.contains(&note.name()) {
            *note = Note::chosen(note.name(), format!("etcd's default (no {flag})"));
        }
    }
}

fn has_step(plan: &Plan, matches: impl Fn(&Action) -> bool) -> bool {
    plan.steps.iter().any(|step| matches(&step.action))
}

#[cfg(test)]
mod tests {
    use scenarios::plan::Omission;
    use scenarios::{Overrides, Scenario};

    use super::*;
    use crate::subject::fixture::own_build;

    /// Fits a scenario with these fields of `[cluster]` to a build without these flags.
    fn fit(cluster: &str, rejected: &str) -> (Plan, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let subject = own_build(dir.path(), rejected).unwrap();
        let text = format!("name = \"own\"\ntitle = \"Own\"\n[cluster]\n{cluster}");
        let scenario = Scenario::parse("own.toml", &text).unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Overrides::default()).unwrap();
        plan.store = subject.pin.clone();
        let is_stated = |field: &str| scenario.states_cluster_field(field);
        let missing = fit_flags(&mut plan, [&subject.program], is_stated);
        enable_assertions(&mut plan, [&subject.program]);
        (plan, missing.into_iter().map(|flag| flag.flag).collect())
    }

    #[test]
    fn a_value_that_gauntlet_chose_becomes_etcds_default() {
        let (plan, missing) = fit(
            "",
            "--*snapshot-count=*|--*election-timeout=*|--*key-file=*",
        );
        assert_eq!(missing, [""; 0]);
        let cluster = plan.cluster;
        assert_eq!(
            (cluster.snapshot_count, cluster.election_ms),
            (10_000, 1000)
        );
        assert_eq!(cluster.env, ["ETCD_VERIFY=all"]);
    }

    #[test]
    fn the_plan_says_that_a_script_is_not_shrunk() {
        assert!(fit("shrink = true", "--none").0.omissions(Omission::Part)[0].contains("shrink"));
        assert!(fit("", "--none").0.omissions(Omission::Part).is_empty());
    }

    #[test]
    fn a_flag_that_the_scenario_needs_is_named() {
        for (cluster, rejected, flag) in [
            (
                "snapshot_count = 50",
                "--*snapshot-count=*",
                "--snapshot-count",
            ),
            ("tls = true", "--*peer-key-file=*", "--peer-key-file"),
            ("flags = [\"--pre-vote\"]", "--*pre-vote", "--pre-vote"),
        ] {
            assert_eq!(fit(cluster, rejected).1, [flag]);
        }
    }

    #[test]
    fn a_workload_runs_without_a_tuning_flag() {
        let dir = tempfile::tempdir().unwrap();
        let subject = own_build(dir.path(), "--*catchup-entries=*|--*batch-limit=*").unwrap();
        for name in ["states-defrag", "states-join", "states-install-sparse"] {
            let scenario = scenarios::find(name).unwrap();
            let mut plan = scenarios::plan(&scenario, 1, &Overrides::default()).unwrap();
            assert_eq!(fit_flags(&mut plan, [&subject.program], |_| true), []);
            assert!(
                plan.omissions(Omission::Flag)
                    .concat()
                    .contains("catchup-entries")
            );
            assert!(!plan.cluster.flags.concat().contains("catchup-entries"));
        }
    }

    #[test]
    fn a_binary_without_a_required_flag_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let error = own_build(dir.path(), "--*listen-peer-urls=*").unwrap_err();
        assert!(error.is_usage() && error.to_string().contains("--listen-peer-urls"));
    }
}
