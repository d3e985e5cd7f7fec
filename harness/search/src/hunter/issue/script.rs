//! Writes a plan as a bash script: its cluster, users, traffic and steps, and checks of the violated guarantees.
//!
//! A plan may be untrusted. Its text enters the script only through [`super::shell`], or in base64.
//!
//! The script needs etcd, curl, bash 4.2, coreutils and grep. `ETCD` chooses the binary, and `PORT` the first port. It
//! exits with 1 if it reproduced the failure, and with 0 if it did not. It exits with 2 if it could not run, or if it
//! omitted steps, found nothing, and has never been seen to reproduce the failure without them.
//!
//! curl is slower than gauntlet's clients, and the checks are simpler (see `checks`), so the script can miss a failure.
//! It cannot inject faults into etcd's functions, the disk or the network, use TLS, or switch releases. It also omits
//! steps such as `request` and `restore`. There is no script for a guarantee that needs the checker, for a store other
//! than etcd, or for a plan whose flags or variables need `--allow-command`.

use std::collections::BTreeMap;
use std::time::Duration;

use checker::verdict::{FindingKind, Guarantee};
use scenarios::plan::{Action, ConfiguredBy, Operation, Plan, StoreKind, UserPlan};
use scenarios::stores::flags;

use super::shell::{functions_for, member_number, seconds, user_name, word, words};
use super::steps::{Steps, grant, kills_in_defragmentation};
use crate::hunter::markdown::code;

const HEADER: &str = "#!/usr/bin/env bash
# Exit codes: 0 not reproduced, 1 reproduced, 2 could not run. ETCD names the binary, and PORT the first port.
";

const PASSED: &str = "echo 'Fixed, or not reproduced in this run: every check passed.'";
const INCOMPLETE: &str = "give_up 'no check failed, but this script omits a part of the plan'";

/// The number of entries in the array from which clients sample requests.
const MIX_SIZE: u64 = 20;
/// The most keys per prefix. The final check reads each with a process of its own.
const KEYS_MAX: u32 = 20;

/// How long a step in the background may run before the next step's delay starts, in hundredths of a second. curl
/// takes longer to start than many planned delays, so only running a script shows which value works.
pub(super) const HEAD_STARTS: [u32; 2] = [100, 2];

/// The failure that a script looks for.
#[derive(Default)]
pub(super) struct Sought {
    pub(super) violated: Vec<Guarantee>,
    /// The kinds of the findings. If there are none, any kind counts.
    pub(super) kinds: Vec<FindingKind>,
    /// The function of a crash, without its package. If it is empty, any crash counts.
    pub(super) function: String,
}

impl Sought {
    pub(super) fn any_of(violated: &[Guarantee]) -> Self {
        Self {
            violated: violated.to_vec(),
            ..Self::default()
        }
    }
}

/// A script that runs a plan without gauntlet.
pub(super) struct Script {
    pub(super) text: String,
    /// The number of consecutive ports that the members use.
    pub(super) ports: u16,
    /// The planned duration of the traffic.
    pub(super) traffic_time: Duration,
}

impl Script {
    /// The text of a script that has reproduced the failure, which therefore needs nothing that it omits.
    pub(super) fn into_proven_text(self) -> String {
        match self.text.trim_end().strip_suffix(INCOMPLETE) {
            Some(start) => format!("{start}{PASSED}\n"),
            None => self.text,
        }
    }

    /// The error says why the plan cannot have a script.
    pub(super) fn of(plan: &Plan, sought: &Sought, head_start: u32) -> Result<Self, &'static str> {
        let Sought {
            violated, kinds, ..
        } = sought;
        if plan.store.kind != StoreKind::Etcd || !plan.store.is_started_directly() {
            return Err("the store is not a local etcd binary");
        }
        let settings = || plan.cluster.all_flags().chain(plan.cluster.all_env());
        if plan
            .needs_consent()
            .iter()
            .any(|text| settings().any(|setting| setting == text))
        {
            return Err("the members' flags or variables may name other files or addresses");
        }
        let unusual_name = "a user or member has a name with special characters";
        let checks = checks(plan, violated, kinds);
        if checks.is_empty() {
            return Err("the violated guarantee needs gauntlet's checker");
        }
        let steps = Steps::of(plan);
        // curl is slow, so clients get at least a second after the last step.
        let rest_us = plan
            .traffic
            .time_ms
            .saturating_mul(1_000)
            .saturating_sub(steps.planned_us)
            .max(1_000_000);
        let end = if omissions(plan).is_empty() {
            PASSED
        } else {
            INCOMPLETE
        };
        let sections = [
            cluster(plan, sought, head_start),
            users(plan).ok_or(unusual_name)?,
            traffic(plan, violated).ok_or(unusual_name)?,
            steps.lines,
            vec![
                "# Undo all faults, stop the clients, and check.".into(),
                format!(
                    "sleep {}; heal; : > finished; wait ${{clients[@]}}; check_exits",
                    seconds(rest_us)
                ),
                checks.join("\n"),
                end.into(),
            ],
        ];
        let sections = sections.iter().filter(|lines| !lines.is_empty());
        let commands = Vec::from_iter(sections.map(|lines| lines.join("\n"))).join("\n\n");
        Ok(Self {
            text: format!("{HEADER}\n{}\n\n{commands}\n", functions_for(&commands)),
            ports: 2 * u16::from(last_member(plan)),
            traffic_time: Duration::from_micros(steps.planned_us.saturating_add(rest_us)),
        })
    }
}

/// Describes in Markdown each part of the plan that a script cannot perform.
pub(super) fn omissions(plan: &Plan) -> Vec<String> {
    let planted = plan.planted.iter().map(|bug| {
        format!(
            "gauntlet planted the bug {} in every member.",
            code(&bug.issue)
        )
    });
    let tls = plan.cluster.tls.then(|| "The members use TLS.".to_owned());
    let is_plain =
        plan.cluster.listeners.is_empty() && plan.cluster.configured_by == ConfiguredBy::Flags;
    let settings = (!is_plain)
        .then(|| "The members have further listeners, or are not configured by flags.".to_owned());
    planted
        .chain(tls)
        .chain(settings)
        .chain(Steps::of(plan).omitted)
        .collect()
}

fn last_member(plan: &Plan) -> u8 {
    let added = plan.steps.iter().filter_map(|step| match &step.action {
        Action::MemberAdd { name, .. } => member_number(name),
        _ => None,
    });
    added.fold(
        u8::try_from(plan.cluster.members).unwrap_or(u8::MAX),
        u8::max,
    )
}

/// Spells flags as the plan's release does.
pub(super) fn spell_flags(plan: &Plan, names: &[String]) -> Vec<String> {
    let release = plan.store.version.parse().ok();
    let spell = |flag: &String| {
        release
            .as_ref()
            .map_or_else(|| flag.clone(), |release| flags::called(flag, release))
    };
    names
        .iter()
        .map(spell)
        .filter(|flag| !flag.is_empty())
        .collect()
}

/// The flags of every member, apart from names, addresses and paths.
pub(super) fn common_flags(plan: &Plan) -> Vec<String> {
    let cluster = &plan.cluster;
    let mut flags = vec![
        format!("--heartbeat-interval={}", cluster.heartbeat_ms),
        format!("--election-timeout={}", cluster.election_ms),
        format!("--snapshot-count={}", cluster.snapshot_count),
    ];
    flags.extend(plan.auth.is_some().then(|| "--bcrypt-cost=4".to_owned()));
    flags.extend(spell_flags(plan, &cluster.flags));
    flags
}

fn cluster(plan: &Plan, sought: &Sought, head_start: u32) -> Vec<String> {
    let (cluster, traffic) = (&plan.cluster, &plan.traffic);
    let mut lines = vec![
        "# Cluster\nprepare".into(),
        format!("flags=({})", words(common_flags(plan))),
        format!("variables=({})", words(&cluster.env)),
    ];
    for own in &cluster.member_settings {
        if let Some(number) = member_number(&own.name) {
            let flags = spell_flags(plan, &own.flags);
            lines.push(format!("flags_m{number}=({})", words(flags)));
            lines.push(format!("variables_m{number}=({})", words(&own.env)));
        }
    }
    lines.extend([
        format!(
            "for m in {{1..{}}}; do enlist $m; done; heal",
            cluster.members
        ),
        "for m in ${members[@]}; do must serves $m; identify $m; done".into(),
    ]);
    if sought.violated.contains(&Guarantee::ProcessStaysUp) {
        lines.push(format!(
            "expects_crash=yes crash_in={}",
            word(&sought.function)
        ));
    }
    if plan
        .steps
        .iter()
        .any(|step| step.background || kills_in_defragmentation(&step.action))
    {
        lines.push(format!("head_start={head_start}"));
    }
    if traffic.preload_keys > 0 {
        let bytes = traffic.preload_bytes.unwrap_or(traffic.value_bytes);
        lines.push(format!("puts {} preload/ {bytes}", traffic.preload_keys));
    }
    lines
}

fn users_of(plan: &Plan) -> impl Iterator<Item = &UserPlan> {
    plan.auth.iter().flat_map(|auth| &auth.users)
}

fn users(plan: &Plan) -> Option<Vec<String>> {
    if plan.auth.is_none() {
        return Some(Vec::new());
    }
    let mut lines = vec!["# Users\nadd_user root".to_owned()];
    for user in users_of(plan) {
        lines.push(format!("add_user {}", user_name(&user.name)?));
        for (prefixes, access) in [(&user.prefixes, "READWRITE"), (&user.write_only, "WRITE")] {
            for prefix in prefixes {
                lines.push(grant(&user.name, prefix, access)?);
            }
        }
    }
    lines.push("admin auth/enable {}; user=root".into());
    Some(lines)
}

fn traffic(plan: &Plan, violated: &[Guarantee]) -> Option<Vec<String>> {
    let traffic = &plan.traffic;
    let mut lines = vec![
        format!("# Traffic\nmix=({})", mix(plan).join(" ")),
        format!(
            "key_count={} value_bytes={}",
            traffic.profile.keys.clamp(1, KEYS_MAX),
            traffic.value_bytes
        ),
    ];
    for (client, id) in traffic.clients.iter().zip(1..10_000) {
        let user = client.user.as_deref().map_or(Some("''"), user_name)?;
        let pause = seconds(1_000_000_u64.checked_div(client.rate.into()).unwrap_or(0));
        let (member, prefixes) = (
            member_number(&client.member)?,
            words(&traffic.profile.prefixes),
        );
        lines.push(format!(
            "run_client {id} {member} {user} {pause} {prefixes} & clients+=($!)"
        ));
    }
    if violated.contains(&Guarantee::Watch) || !traffic.watchers.is_empty() {
        lines.push(format!(
            "for m in {{1..{}}}; do run_watcher $m & clients+=($!); done",
            last_member(plan)
        ));
    }
    lines.push("retry 3 warmed_up".into());
    Some(lines)
}

/// The clients' shell functions, each repeated in proportion to its weight.
fn mix(plan: &Plan) -> Vec<&'static str> {
    let mut weights = BTreeMap::from([("do_put", 1)]);
    for (operation, weight) in plan.traffic.profile.weights.entries() {
        *weights.entry(function_of(operation)).or_default() += u64::from(weight);
    }
    let total: u64 = weights.values().sum();
    let repeat =
        |(name, weight): (_, u64)| (0..(weight * MIX_SIZE).div_ceil(total)).map(move |_| name);
    weights.into_iter().flat_map(repeat).collect()
}

/// The shell function that is closest to an operation.
fn function_of(operation: Operation) -> &'static str {
    use Operation as Op;
    match operation {
        Op::Put | Op::PutHalf => "do_put",
        Op::GetSerializable | Op::ListSerializable => "do_local_get",
        Op::Delete | Op::DeletePrefix | Op::KubeDelete => "do_delete",
        Op::TxnCas
        | Op::TxnMulti
        | Op::TxnAcrossPrefixes
        | Op::TxnNested
        | Op::TxnOptions
        | Op::TxnPrevKv
        | Op::ListAppend
        | Op::KubeCreate
        | Op::KubeUpdate => "do_txn",
        Op::PutLease | Op::LeaseGrant | Op::LeaseRevoke | Op::LeaseRevokeAny | Op::KubeEvent => {
            "do_lease"
        }
        Op::Compact | Op::KubeCompact => "do_compact",
        Op::CompactDelete | Op::CompactRewrite => "do_compact_delete",
        _ => "do_get",
    }
}

/// The commands that check the violated guarantees. Those that need the least of the cluster come first.
///
/// Each prints its query with the right result. If the result is wrong, it prints that too and ends the script.
fn checks(plan: &Plan, violated: &[Guarantee], kinds: &[FindingKind]) -> Vec<String> {
    use FindingKind as K;
    use Guarantee as G;
    // A guarantee's other rules belong to other bugs.
    let has_kind =
        |wanted: &[FindingKind]| kinds.is_empty() || kinds.iter().any(|kind| wanted.contains(kind));
    let mut lines = Vec::new();
    let mut add = |guarantees: &[Guarantee], command: &str, right: &str| {
        if guarantees
            .iter()
            .any(|guarantee| violated.contains(guarantee))
        {
            lines.push(format!("echo 'Checking that {right}.'\n{command}"));
        }
    };
    add(
        &[G::Live],
        "check_live",
        "every voter accepts a write and a read",
    );
    for user in users_of(plan) {
        for prefix in &user.prefixes {
            let (name, key) = (word(&user.name), word(&format!("{prefix}probe")));
            add(
                &[G::AuthConsistent],
                &format!("check_agreement view_access {name} {key}"),
                "all members accept, or all reject, the same write by a user",
            );
        }
    }
    for (guarantee, right) in [
        (G::Linearizable, "no read missed an acknowledged write"),
        (
            G::Serializable,
            "the revision of local reads never went back",
        ),
    ] {
        add(&[guarantee], &format!("check_responses {guarantee}"), right);
    }
    if kinds.contains(&K::Bookmarkable) {
        add(
            &[G::Watch],
            "check_progress",
            "a progress notification follows the events that it covers",
        );
    }
    if has_kind(&[K::Reliable, K::Resumable, K::Unique, K::Ordered]) {
        add(
            &[G::Watch],
            "check_responses watch",
            "each watch received every revision once",
        );
    }
    if has_kind(&[K::ShownWhenGone, K::Outlived]) {
        add(
            &[G::Lease],
            "check_responses lease",
            "no key outlived its revoked lease",
        );
    }
    add(
        &[
            G::Linearizable,
            G::Durable,
            G::Converges,
            G::RefusedHasNoEffect,
        ],
        "check_agreement view_data",
        "a read of all keys returns the same revision and data on every member",
    );
    add(
        &[G::Linearizable, G::Durable],
        "check_writes",
        "a read of each key returns its last acknowledged write",
    );
    add(
        &[G::Converges],
        "check_agreement view_hash",
        "HashKV returns the same hash on every member",
    );
    add(
        &[G::Membership],
        "check_agreement view_members",
        "MemberList returns the same list on every member",
    );
    add(
        &[G::ProcessStaysUp],
        "for m in ${voters[@]}; do must serves $m; done",
        "every voter still responds to a read",
    );
    lines
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Output};

    use scenarios::plan::{Event, Target, When};
    use scenarios::{Overrides, Scenario, find, library};

    use super::*;

    fn plan_of(scenario: &Scenario) -> Plan {
        scenarios::plan(scenario, 1, &Overrides::default()).unwrap()
    }

    fn text(plan: &Plan) -> Result<String, &'static str> {
        Script::of(plan, &Sought::any_of(&Guarantee::ALL), 1).map(|script| script.text)
    }

    fn bash(options: &[&str], script: &str) -> Output {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("script"), script).unwrap();
        let mut bash = Command::new("bash");
        bash.current_dir(&dir)
            .env("ETCD", "./missing")
            .args(options)
            .arg("script")
            .output()
            .unwrap()
    }

    #[test]
    fn every_built_in_scenario_has_a_valid_script() {
        for scenario in library() {
            let output = bash(&["-n"], &text(&plan_of(scenario)).unwrap());
            assert!(output.status.success(), "{}: {output:?}", scenario.name);
        }
    }

    #[test]
    fn a_missing_binary_is_not_a_reproduction() {
        let output = bash(&[], &text(&plan_of(&find("steady").unwrap())).unwrap());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
    }

    #[test]
    fn text_of_a_plan_stays_text() {
        for hostile in [
            "'; echo INJECTED; $(echo x) \"",
            "\n```\necho INJECTED `echo x`",
        ] {
            assert_eq!(
                bash(&[], &format!("printf %s {}", word(hostile))).stdout,
                hostile.as_bytes()
            );
            let mut plan = plan_of(&find("auth-member-add").unwrap());
            plan.traffic.profile.prefixes = vec![hostile.into()];
            plan.steps[0].action = Action::Puts {
                count: 1,
                prefix: hostile.into(),
            };
            plan.steps[1].action = Action::Kill {
                target: Target::Member(hostile.into()),
            };
            let event = Event::Log {
                target: Target::Leader(hostile.into()),
                text: hostile.into(),
            };
            plan.steps[2].when = Some(When {
                event,
                within_ms: 1,
            });
            assert!(
                !text(&plan)
                    .unwrap()
                    .replace(&word(hostile), "")
                    .contains("INJECTED")
            );
            assert!(!omissions(&plan)[0].contains('\n'));

            let [mut user, mut variable] = [plan.clone(), plan];
            user.auth.as_mut().unwrap().users[0].name = hostile.into();
            variable.cluster.env = vec![format!("BASH_ENV={hostile}")];
            assert!(text(&user).is_err() && text(&variable).is_err());
        }
    }

    #[test]
    fn a_function_fault_is_described_and_its_script_cannot_pass() {
        let file = "name = 'x'\ntitle = 'x'\n[[step]]\ndo = 'arm'\ntarget = 'm2'\nfault = 'f'\n\
                    symbol = 'wal.sync'\nact = 'skip'\nreturns = 'zero'";
        let plan = plan_of(&Scenario::parse("x.toml", file).unwrap());
        assert!(
            omissions(&plan)[0]
                .contains("on `m2`: when a thread enters `wal.sync` (every time), skip")
        );
        let script = Script::of(&plan, &Sought::any_of(&Guarantee::ALL), 1).unwrap();
        assert!(!script.text.contains(PASSED));
        assert!(script.into_proven_text().trim_end().ends_with(PASSED));
    }

    #[test]
    fn a_script_checks_only_the_rule_of_its_finding() {
        let plan = plan_of(&find("steady").unwrap());
        let of = |kind| checks(&plan, &[Guarantee::Watch], &[kind]).concat();
        assert!(of(FindingKind::Bookmarkable).ends_with(".'\ncheck_progress"));
        assert!(of(FindingKind::Reliable).ends_with("check_responses watch"));
        assert_eq!(of(FindingKind::PrevKv), "");
    }

    #[test]
    fn a_crash_in_another_function_is_not_a_reproduction() {
        let commands = "printf 'wal.Save()\\npanic: a\\n\\ngoroutine 1 [running]:\\nauth.Check()\\n' > m1.log\n\
                        is_gone() { true; }; members=(1) pid[1]=1 expects_crash=yes; check_exits";
        for (function, code) in [("Check", 1), ("", 1), ("Save", 2)] {
            let script = format!(
                "{}\ncrash_in={function}\n{commands}",
                functions_for(commands)
            );
            assert_eq!(bash(&[], &script).status.code(), Some(code), "{function}");
        }
    }
}
