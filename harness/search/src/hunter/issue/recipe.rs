//! Describes a whole plan in Markdown: its cluster and flags, its clients, and its steps.

use std::cmp::Reverse;
use std::fmt::Write as _;

use checker::history::words::{and, count, verb};
use failpoints::disk::Metadata;
use scenarios::plan::{ConfiguredBy, Limit, Plan, StoreKind};

use super::actions::describe_step;
use super::describe_store;
use super::script::{common_flags, spell_flags};
use super::shell::seconds;
use crate::hunter::markdown::{code, code_list, sentence};

/// The most steps that a page lists.
const STEPS_MAX: usize = 40;

pub(super) fn describe_plan(plan: &Plan) -> String {
    let mut text = format!("{}\n\n{}\n", describe_cluster(plan), describe_clients(plan));
    if !plan.steps.is_empty() {
        text += "\n";
    }
    for index in 0..plan.steps.len().min(STEPS_MAX) {
        let _ = writeln!(text, "{}. {}", index + 1, describe_step(plan, index));
    }
    let mut ending = Vec::new();
    if plan.steps.len() > STEPS_MAX {
        let more = count(plan.steps.len() - STEPS_MAX, "more step");
        ending.push(format!("The plan in the report has {more}."));
    }
    ending.push("At the end, undo any faults, and read every member's data.".into());
    if plan.cluster.crash_states > 0 {
        ending.push(
            "Then restart members from the states in which a kill or a power loss during the run could have left their files."
                .into(),
        );
    }
    format!("{text}\n{}", ending.join(" "))
}

fn describe_cluster(plan: &Plan) -> String {
    let cluster = &plan.cluster;
    let store = match plan.store.kind {
        StoreKind::Embedded => "gauntlet's embedded store".into(),
        StoreKind::Etcd => sentence(&describe_store(&plan.store)),
        StoreKind::Command => code(&plan.store.spec),
    };
    let members = count(cluster.members as usize, "member");
    let mut text = format!("Start {members} of {store}, with:\n");
    let mut add = |item: String| {
        let _ = write!(text, "\n* {item}");
    };
    let words = |words: &[String]| {
        let words: Vec<_> = words.iter().map(|word| code(word)).collect();
        words.join(" ")
    };
    // Only the store's own command says whether it takes etcd's timings.
    let flags = match plan.store.kind {
        StoreKind::Command => spell_flags(plan, &cluster.flags),
        StoreKind::Embedded | StoreKind::Etcd => common_flags(plan),
    };
    add(match words(&flags).as_str() {
        "" => "no further flags".into(),
        flags => format!("the flags {flags}"),
    });
    if !cluster.env.is_empty() {
        add(format!("the environment {}", words(&cluster.env)));
    }
    for own in &cluster.member_settings {
        let settings = [spell_flags(plan, &own.flags), own.env.clone()].concat();
        add(format!("only on {}: {}", code(&own.name), words(&settings)));
    }
    match cluster.configured_by {
        ConfiguredBy::Flags => {}
        ConfiguredBy::File => add("these settings in a configuration file".into()),
        ConfiguredBy::Environment => add("these settings in `ETCD_*` variables".into()),
    }
    if cluster.tls {
        add("TLS for clients and peers".into());
    }
    if !cluster.listeners.is_empty() {
        let names = cluster.listeners.iter().map(|kind| kind.name());
        add(format!("further listeners: {}", and(names)));
    }
    if let Some(auth) = &plan.auth {
        let users = auth.users.iter().map(|user| {
            let prefixes = [&user.prefixes[..], &user.write_only].concat();
            format!("{} (prefixes: {})", code(&user.name), code_list(&prefixes))
        });
        add(format!(
            "auth enabled for {}",
            and(["`root`".to_owned()].into_iter().chain(users))
        ));
    }
    if cluster.shrink {
        add("smaller built-in sizes and intervals, which gauntlet changes in memory".into());
    }
    if cluster.disk == Some(Metadata::Strict) || cluster.crash_model == Metadata::Strict {
        add("disks on which a file's name is durable only once its directory is synced".into());
    }
    if let Some(bug) = &plan.planted {
        add(format!(
            "the bug {}, which gauntlet plants",
            code(&bug.issue)
        ));
    }
    text
}

fn describe_clients(plan: &Plan) -> String {
    let traffic = &plan.traffic;
    let mut sentences = Vec::new();
    let preloaded = [
        (traffic.preload_keys, "key"),
        (traffic.preload_leases, "lease"),
    ];
    let preloaded = preloaded.iter().filter(|(number, _)| *number > 0);
    let preloaded: Vec<_> = preloaded
        .map(|(number, noun)| count(*number as usize, noun))
        .collect();
    if !preloaded.is_empty() {
        sentences.push(format!("Create {}.", and(preloaded)));
    }
    let mut weights = traffic
        .profile
        .weights
        .entries()
        .into_iter()
        .collect::<Vec<_>>();
    weights.retain(|(_, weight)| *weight > 0);
    weights.sort_by_key(|(_, weight)| Reverse(*weight));
    let requests: Vec<_> = weights.iter().map(|(kind, _)| kind.name()).collect();
    let clients = traffic.clients.len();
    let mut sentence = format!(
        "For at least {} s, run {} that {} {}",
        seconds(traffic.time_ms.saturating_mul(1_000)),
        count(clients, "client"),
        verb(clients, "sends", "send"),
        code_list(&requests)
    );
    if !traffic.watchers.is_empty() {
        let _ = write!(
            sentence,
            ", and {}",
            count(traffic.watchers.len(), "watcher")
        );
    }
    sentences.push(sentence + ".");
    sentences.extend(plan.limits.iter().map(describe_limit));
    if !plan.steps.is_empty() {
        sentences.push("Meanwhile:".into());
    }
    sentences.join(" ")
}

fn describe_limit(limit: &Limit) -> String {
    let subject = match (&limit.measure, &limit.log) {
        (Some(measure), _) => code(measure),
        (None, log) => format!(
            "the number of log lines with {}",
            code(log.as_deref().unwrap_or_default())
        ),
    };
    let min = limit.min.as_ref().map(|min| format!("at least {min}"));
    let max = limit.max.as_ref().map(|max| format!("at most {max}"));
    format!(
        "Expect {subject} to be {}.",
        sentence(&and(min.into_iter().chain(max)))
    )
}

#[cfg(test)]
mod tests {
    use scenarios::plan::{Action, Target};
    use scenarios::{Overrides, Scenario, library};

    use super::*;

    fn plan_of(scenario: &Scenario) -> Plan {
        scenarios::plan(scenario, 1, &Overrides::default()).unwrap()
    }

    #[test]
    fn the_flags_and_steps_are_listed_in_words() {
        let file = r#"
            name = "window"
            title = "A lease changes during a defragmentation"
            cluster.flags = ["--strict-reconfig-check=false"]
            step = [
              { do = "arm", when = { writes = 30 }, target = "follower", as = "victim", fault = "copied", symbol = "backend.defragdb", edge = "return", act = "hold", for = "60 s" },
              { do = "defragment", target = "victim", background = true },
              { do = "lease_churn", when = { hit = "copied" }, count = 5, prefix = "k/" },
              { do = "release", after = "20 ms", fault = "copied" },
            ]"#;
        let text = describe_plan(&plan_of(&Scenario::parse("window.toml", file).unwrap()));
        for part in [
            "`--strict-reconfig-check=false`",
            "\n1. After 30 more writes, set a breakpoint on a follower: when a thread returns from `backend.defragdb`, hold that thread for up to 60 s.\n",
            "\n2. Defragment the follower of step 1. Continue while that is under way.\n",
            "\n3. Once the hold of step 1 has taken effect, grant and revoke 5 leases, each with a key under `k/`.\n",
            "\n4. After 0.02 s, release the hold of step 1.\n",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn every_built_in_scenario_fits_an_issue_and_names_no_alias() {
        for scenario in library() {
            let text = describe_plan(&plan_of(scenario));
            assert!(text.len() < 16_000 && !text.contains("`@"), "{text}");
        }
    }

    #[test]
    fn the_text_of_a_plan_stays_text() {
        let hostile = "`\n# <b>@someone";
        let mut plan = plan_of(&scenarios::find("auth-member-add").unwrap());
        plan.cluster.flags = vec![hostile.into()];
        plan.cluster.env = vec![hostile.into()];
        plan.store.spec = format!("etcd@{hostile}");
        plan.auth.as_mut().unwrap().users[0].name = hostile.into();
        plan.steps[0].action = Action::CorruptValue {
            target: Target::Bound(hostile.into()),
            key: hostile.into(),
        };
        let text = describe_plan(&plan);
        let outside_code: String = text.split('`').step_by(2).collect();
        assert!(!outside_code.contains(['#', '<', '@']), "{text}");
    }
}
