//! Finds the parts of a plan that a remote or running cluster does not support.

use std::collections::BTreeSet;

use checker::history::action_traits::{Control, RemoteCommand};
use scenarios::plan::{Action, Clients, Condition, Event, Network, Note, Plan};

use crate::deployment::Remote;
use crate::running::RunningCluster;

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
            let (key, is_given) = match step.action.traits().control {
                Control::Nothing | Control::Started => continue,
                Control::Command(command) => self.find_command(command),
                Control::Local | Control::SimulatedDisk | Control::PlainFiles => {
                    reasons.insert(format!("the step {name} {local}"));
                    continue;
                }
            };
            if !is_given {
                reasons.insert(format!(
                    "the step {name} needs a `{key}` command, which the store file lacks"
                ));
            }
        }
        reasons.extend(self.fit_slow_links(plan));
        reasons.into_iter().collect()
    }

    /// A command's key in the store file, and whether the file has it.
    fn find_command(&self, command: RemoteCommand) -> (&'static str, bool) {
        match command {
            RemoteCommand::Kill => ("kill", self.kill.is_some()),
            RemoteCommand::Stop => ("stop", self.stop.is_some()),
            RemoteCommand::Pause => ("pause", self.pause.is_some()),
            RemoteCommand::Partition => ("partition", self.partition.is_some()),
            RemoteCommand::Slow => ("slow", self.slow.is_some()),
            RemoteCommand::Reset => ("reset", self.reset.is_some()),
            RemoteCommand::Clock => ("clock", self.clock.is_some()),
        }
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
        let is_given =
            |note: &Note| matches!(note, Note::Given { name, .. } if name == "cluster.election_ms");
        if !plan.notes.iter().any(is_given) {
            (plan.cluster.heartbeat_ms, plan.cluster.election_ms) = (100, 1000);
        }
        let unused = [
            "cluster.heartbeat_ms",
            "cluster.election_ms",
            "cluster.snapshot_count",
        ];
        plan.notes
            .retain(|note| is_given(note) || !unused.contains(&note.name()));

        let mut parts = BTreeSet::from_iter(local_parts(plan).map(String::from));
        parts.extend(
            plan.cluster
                .all_flags()
                .map(|flag| format!("the flag {flag}")),
        );
        for action in plan.steps.iter().map(|step| &step.action) {
            if action.traits().control != Control::Nothing {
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
    use scenarios::plan::Omission;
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
            (reasons, plan.omissions(Omission::Part)),
            (vec![], vec!["slow_link's bandwidth"])
        );
        let (reasons, _) = fit(&format!("{commands}slow = 'true'"), "partitions");
        assert!(reasons[0].contains("no parameter"), "{reasons:?}");
    }
}
