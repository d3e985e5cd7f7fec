//! Finds the parts of a plan that a remote or running cluster does not support.

use std::collections::BTreeSet;

use scenarios::plan::{Action, Clients, Condition, Event, Network, Plan};

use crate::deployment::Remote;
use crate::running::RunningCluster;

/// A way to control a member that is not a local process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Control {
    Kill,
    Stop,
    Pause,
    Partition,
    Slow,
    Reset,
    Clock,
    /// Anything that only a local process offers, such as its disk, its memory or its binary.
    LocalProcess,
}

fn control_for(action: &Action) -> Option<Control> {
    Some(match action {
        Action::Kill { .. } | Action::PowerCycle { .. } => Control::Kill,
        Action::Arm(arm) if arm.kill_stage().is_some() => Control::Kill,
        Action::Terminate { .. } | Action::RollingRestart { .. } => Control::Stop,
        Action::Pause { .. } => Control::Pause,
        Action::Clock(_) => Control::Clock,
        Action::BlackholeMember { .. } => Control::Partition,
        Action::Cut(cut) if cut.clients != Clients::Only => Control::Partition,
        Action::SlowLink(slow) if slow.clients != Clients::Only => Control::Slow,
        Action::DropConnections(drop) if drop.clients != Clients::Only => Control::Reset,
        Action::Arm(_)
        | Action::DelayThreads(_)
        | Action::Gofail { .. }
        | Action::PowerLoss(_)
        | Action::DiskFault(_)
        | Action::UnhelpfulClients(_)
        | Action::FlipBit { .. }
        | Action::CorruptValue { .. }
        | Action::Restore { .. }
        | Action::DamageFiles(_)
        | Action::CopyFiles { .. }
        | Action::RollBack { .. }
        | Action::Backup { .. }
        | Action::RestoreBackup { .. }
        | Action::RestoreOptions { .. }
        | Action::Swap { .. }
        | Action::MemberAdd { .. }
        | Action::ReuseAddress { .. }
        | Action::MemberRemove { .. }
        | Action::MemberUpdate { .. }
        | Action::ForceNewCluster { .. } => Control::LocalProcess,
        _ => return None,
    })
}

/// The parts of a plan, other than actions, that need local members.
fn local_parts(plan: &Plan) -> impl Iterator<Item = &'static str> {
    let mut events = plan.steps.iter().filter_map(|step| step.when.as_ref());
    let follows_log =
        events.any(|when| matches!(when.event, Event::Log { .. } | Event::NeedsSnapshot { .. }));
    let expects_log = plan.steps.iter().any(|step| {
        matches!(&step.action, Action::Expect(expect)
            if matches!(expect.condition, Condition::Log { .. } | Condition::NoLog { .. }))
    });
    let limits_log = plan.limits.iter().any(|limit| limit.log.is_some());
    let parts = [
        (
            "following a member's log",
            follows_log || expects_log || limits_log,
        ),
        ("a simulated disk", plan.cluster.disk.is_some()),
        (
            "a network namespace",
            plan.cluster.network == Network::Namespaces,
        ),
        ("a planted bug", plan.planted.is_some()),
    ];
    let parts = parts.into_iter();
    parts.filter_map(|(part, is_used)| is_used.then_some(part))
}

impl Remote {
    /// Omits the parameters of slow links that the `slow` command does not take, and records that in the plan. Returns
    /// the reasons why the plan cannot be run.
    pub fn fit(&self, plan: &mut Plan) -> Vec<String> {
        let local = "needs members on this machine";
        let mut reasons =
            BTreeSet::from_iter(local_parts(plan).map(|part| format!("{part} {local}")));
        if plan.cluster.members as usize > self.hosts.len() {
            let (needed, listed) = (plan.cluster.members, self.hosts.len());
            reasons.insert(format!(
                "the scenario needs {needed} members, and the store file lists {listed}"
            ));
        }
        for step in &plan.steps {
            let name = step.action.name();
            let (key, command) = match control_for(&step.action) {
                None => continue,
                Some(Control::Kill) => ("kill", &self.kill),
                Some(Control::Stop) => ("stop", &self.stop),
                Some(Control::Pause) => ("pause", &self.pause),
                Some(Control::Partition) => ("partition", &self.partition),
                Some(Control::Slow) => ("slow", &self.slow),
                Some(Control::Reset) => ("reset", &self.reset),
                Some(Control::Clock) => ("clock", &self.clock),
                Some(Control::LocalProcess) => {
                    reasons.insert(format!("the step {name} {local}"));
                    continue;
                }
            };
            if command.is_none() {
                reasons.insert(format!(
                    "the step {name} needs a `{key}` command, which the store file lacks"
                ));
            }
        }
        reasons.extend(self.fit_slow_links(plan));
        reasons.into_iter().collect()
    }

    fn fit_slow_links(&self, plan: &mut Plan) -> Option<String> {
        let command = self.slow.as_ref()?;
        let mut omitted = BTreeSet::new();
        for step in &mut plan.steps {
            let Action::SlowLink(link) = &mut step.action else {
                continue;
            };
            if link.clients == Clients::Only {
                continue;
            }
            let slow = &mut link.slow;
            if !command.uses("delay_us") && std::mem::take(&mut slow.delay_us) > 0 {
                omitted.insert("delay");
            }
            if !command.uses("jitter_us") && std::mem::take(&mut slow.jitter_us) > 0 {
                omitted.insert("jitter");
            }
            if !command.uses("bytes_per_second") && slow.bytes_per_second.take().is_some() {
                omitted.insert("bandwidth");
            }
            if (slow.delay_us, slow.jitter_us, slow.bytes_per_second) == (0, 0, None) {
                return Some(
                    "the step slow_link sets no parameter that the `slow` command takes".into(),
                );
            }
        }
        if !omitted.is_empty() {
            let parameters = Vec::from_iter(omitted).join(", ");
            plan.note_left_out(format!("slow_link's {parameters}"));
        }
        None
    }
}

impl RunningCluster {
    /// Removes the traffic that cannot be sent to an already running cluster. Returns the reasons, if any, why the plan
    /// cannot be run there.
    pub fn fit(&self, plan: &mut Plan) -> Vec<String> {
        // These requests include empty keys, which a prefix would make valid.
        if std::mem::take(&mut plan.traffic.profile.weights.wrong) > 0 {
            plan.note_left_out("invalid requests".into());
        }
        // Checks derive time limits from the plan. The cluster's own settings are unknown, so assume etcd's defaults.
        let is_given = |(name, value): &(String, String)| {
            name == "cluster.election_ms" && value.ends_with("(given)")
        };
        if !plan.drawn.iter().any(is_given) {
            (plan.cluster.heartbeat_ms, plan.cluster.election_ms) = (100, 1000);
        }
        let unused = [
            "cluster.heartbeat_ms",
            "cluster.election_ms",
            "cluster.snapshot_count",
        ];
        plan.drawn
            .retain(|entry| is_given(entry) || !unused.contains(&entry.0.as_str()));

        let mut parts = BTreeSet::from_iter(local_parts(plan).map(String::from));
        parts.extend(
            plan.cluster
                .all_flags()
                .map(|flag| format!("the flag {flag}")),
        );
        for action in plan.steps.iter().map(|step| &step.action) {
            if control_for(action).is_some()
                || matches!(
                    action,
                    Action::Inspect { .. } | Action::Survey { .. } | Action::Request(_)
                )
            {
                parts.insert(format!("the step {}", action.name()));
            }
        }
        let reasons = parts
            .iter()
            .map(|part| format!("{part} needs members that gauntlet starts"));
        let mut reasons = Vec::from_iter(reasons.chain(self.shortage()));
        if plan.cluster.members as usize > self.members.len() {
            reasons.push(format!(
                "the scenario needs {} endpoints",
                plan.cluster.members
            ));
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use scenarios::{Overrides, find};

    use crate::deployment::tests::{REMOTE, parse};

    fn fit(commands: &str, scenario: &str) -> (Vec<String>, scenarios::plan::Plan) {
        let overrides = Overrides {
            members: Some(3),
            ..Overrides::default()
        };
        let mut plan = scenarios::plan(&find(scenario).unwrap(), 1, &overrides).unwrap();
        let file = REMOTE.replace("members = [", "members = [{ host = 'c' }, ") + commands;
        (parse(&file).unwrap().remote.unwrap().fit(&mut plan), plan)
    }

    #[test]
    fn a_scenario_is_skipped_for_each_missing_command() {
        assert_eq!(fit("", "random-kills").0, [""; 0]);
        assert_eq!(fit("", "defrag-crash").0, [""; 0]);
        let reasons = fit("", "partitions").0.join("; ");
        for key in ["`partition`", "`slow`", "`reset`"] {
            assert!(reasons.contains(key), "{reasons}");
        }
        let reasons = fit("", "power-loss").0.join("; ");
        assert!(reasons.contains("power_loss needs members on this machine"));
    }

    #[test]
    fn a_parameter_that_the_command_does_not_take_is_reported() {
        let commands = "partition = 'true'\nheal = 'true'\nprobe = 'true'\nreset = 'true'\n";
        let (reasons, plan) = fit(
            &format!("{commands}slow = 'true {{delay_us}} {{jitter_us}}'"),
            "partitions",
        );
        assert_eq!(
            (reasons, plan.left_out()),
            (vec![], vec!["slow_link's bandwidth"])
        );
        let (reasons, _) = fit(&format!("{commands}slow = 'true'"), "partitions");
        assert!(reasons[0].contains("no parameter"), "{reasons:?}");
    }
}
