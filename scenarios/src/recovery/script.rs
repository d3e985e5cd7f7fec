//! Writes the steps of a recovery scenario, from the table of states.

use super::states::{ABSENCES, Phase, STATES, Schedule, StateKind};
use super::{Part, Recovery};
use crate::workloads::CATCH_UP_ENTRIES;

/// The member that leads, and receives the changes.
const LEADER: &str = "m1";

/// The member that is away.
const ABSENT: &str = "m3";

/// The size of the values that steps write themselves.
const VALUE_BYTES: usize = 24;

#[derive(Clone, Copy)]
struct Absence {
    /// Whether the member is killed. Otherwise it is cut off, and keeps what it has in memory.
    is_down: bool,
    /// Whether it misses so many entries that it needs a snapshot.
    is_long: bool,
}

const SCHEDULE: [Absence; ABSENCES] = [
    Absence {
        is_down: false,
        is_long: true,
    },
    Absence {
        is_down: false,
        is_long: true,
    },
    Absence {
        is_down: true,
        is_long: true,
    },
    Absence {
        is_down: true,
        is_long: false,
    },
];

pub(super) struct Script<'a> {
    variant: &'a Recovery,
    parts: &'a [Part],
    states: Vec<&'static StateKind>,
    text: String,
    /// The number of values that were written.
    values: u32,
    is_auth_on: bool,
}

impl<'a> Script<'a> {
    pub(super) fn new(variant: &'a Recovery, parts: &'a [Part]) -> Self {
        let is_included = |state: &&StateKind| {
            parts.contains(&Part::State(state.name))
                && state.needs.is_none_or(|needed| parts.contains(&needed))
        };
        Self {
            variant,
            parts,
            states: STATES.iter().filter(is_included).collect(),
            text: String::new(),
            values: 0,
            is_auth_on: parts.contains(&Part::Auth),
        }
    }

    /// Returns the elements of the list `step`.
    pub(super) fn write(mut self) -> String {
        self.set_first_state();
        for (index, absence) in SCHEDULE.into_iter().enumerate() {
            self.comment(&format!("Absence {}.", index + 1));
            self.absence(index, absence);
        }
        if self.has(Part::Downgrade) {
            self.comment("A downgrade needs all members, and further entries.");
            self.step(r#"do = "clients_resume""#);
            self.step(r#"do = "downgrade_cancel""#);
            self.step(r#"do = "wait_cluster_version""#);
            self.step(r#"do = "clients_pause""#);
        }
        self.comment("All members crash, and recover from their own files.");
        self.change_states(ABSENCES);
        self.overwrite_entry();
        self.step(r#"do = "power_cycle""#);
        self.compare();
        self.probe(ABSENCES, self.member_or_leader("m2"));
        self.comment("A member defragments, and shuts down.");
        let member = self.member_or_leader(ABSENT);
        self.defragment(member);
        self.step(&format!(r#"do = "rolling_restart", target = "{member}""#));
        self.compare();
        self.text
    }

    /// Like [`Self::write`], but the member defragments during the changes of each absence.
    pub(super) fn write_defragmentations(mut self) -> String {
        let hold = r#"
            do = "arm", target = "$via", fault = "copy $n", stage = "during-copy", act = "hold", for = "120 s"
            do = "defragment", target = "$via", background = true
            do = "sleep", when = { hit = "copy $n" }"#;
        let finish = r#"
            do = "release", after = "100 ms", fault = "copy $n"
            do = "wait_caught_up", after = "300 ms", target = "$via", timeout = "40 s"
            do = "kill", target = "$via"
            do = "restart", target = "$via""#;
        self.set_first_state();
        for index in 0..ABSENCES {
            self.comment(&format!("Defragmentation {}.", index + 1));
            self.set_brief(index, Phase::Clear);
            self.wait_caught_up("all");
            self.steps(hold, index + 1, ABSENT);
            self.clear_brief(index, Phase::Clear);
            self.change_states(index);
            self.set_brief(index, Phase::Set);
            self.steps(finish, index + 1, ABSENT);
            self.compare();
            self.clear_brief(index, Phase::Set);
        }
        self.text
    }

    fn set_first_state(&mut self) {
        self.comment("The state that the first absence changes and clears.");
        self.step(r#"do = "clients_pause", when = { writes = 3, within = "40 s" }"#);
        self.move_leader(LEADER);
        for state in self.scheduled_together() {
            self.steps(state.set, 1, LEADER);
            self.steps(state.set, 2, LEADER);
            self.steps(state.change, 1, LEADER);
        }
    }

    fn set_brief(&mut self, absence: usize, phase: Phase) {
        for state in self.brief(absence, phase) {
            self.steps(state.set, 0, LEADER);
        }
    }

    fn clear_brief(&mut self, absence: usize, phase: Phase) {
        for state in self.brief(absence, phase) {
            self.steps(state.clear, 0, LEADER);
        }
    }

    fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    fn member_or_leader(&self, member: &'static str) -> &'static str {
        if self.has(Part::Peers) {
            member
        } else {
            LEADER
        }
    }

    fn has_partitions(&self) -> bool {
        self.has(Part::Peers) && self.has(Part::Partitions)
    }

    fn scheduled_together(&self) -> Vec<&'static StateKind> {
        let mut states = self.states.clone();
        states.retain(|state| state.schedule == Schedule::Together);
        states
    }

    /// The brief states that an absence has in this phase.
    fn brief(&self, absence: usize, phase: Phase) -> Vec<&'static StateKind> {
        let mut states = self.states.clone();
        states.retain(|state| {
            matches!(state.schedule, Schedule::Brief(phases) if phases[absence] == Some(phase))
        });
        states
    }

    fn absence(&mut self, index: usize, mut absence: Absence) {
        absence.is_down |= !self.has_partitions();
        self.set_brief(index, Phase::Clear);
        if self.has(Part::Peers) {
            self.wait_caught_up("all");
            let action = if absence.is_down { "kill" } else { "cut" };
            self.step(&format!(r#"do = "{action}", target = "{ABSENT}""#));
        }
        self.clear_brief(index, Phase::Clear);
        // A new member's snapshot would keep the leader from discarding these entries, so they come first.
        if absence.is_long {
            self.puts(self.variant.snapshot_count() + CATCH_UP_ENTRIES + 1);
        }
        self.change_states(index);
        if !absence.is_long {
            self.defragment("all");
        }
        self.set_brief(index, Phase::Set);
        if self.has(Part::Peers) {
            self.bring_back(absence);
            self.compare();
            // What the others have saved of the changes shows only after a restart.
            if self.variant.is_extended {
                self.crash_both_others();
                self.compare();
            } else if index == 1 {
                self.step(r#"do = "kill", target = "m2""#);
                self.step(r#"do = "restart", target = "m2""#);
                self.compare();
            }
        } else {
            self.step(r#"do = "power_cycle""#);
        }
        let member = self.member_or_leader(ABSENT);
        for state in self.brief(index, Phase::Set) {
            self.probe_steps(state.probe, 0, member);
            self.steps(state.clear, 0, LEADER);
        }
        self.probe(index, member);
    }

    /// The changes of one absence, apart from those of brief states.
    fn change_states(&mut self, absence: usize) {
        for state in self.states.clone() {
            let phase = match state.schedule {
                Schedule::Together => {
                    self.steps(state.clear, absence + 1, LEADER);
                    self.steps(state.change, absence + 2, LEADER);
                    self.steps(state.set, absence + 3, LEADER);
                    continue;
                }
                Schedule::InTurn(phases) => phases.get(absence).copied().flatten(),
                Schedule::Brief(_) => None,
            };
            match phase {
                Some(Phase::Set) => self.steps(state.set, 0, LEADER),
                Some(Phase::Change) => self.steps(state.change, 0, LEADER),
                Some(Phase::Clear) => self.steps(state.clear, 0, LEADER),
                None => {}
            }
        }
    }

    /// Clients send requests only while a member catches up.
    fn bring_back(&mut self, absence: Absence) {
        if absence.is_long {
            self.discard_missed_entries();
        }
        if absence.is_down {
            let can_interrupt = self.has(Part::SmallerSizes) && self.has_partitions();
            if absence.is_long && self.variant.is_extended && can_interrupt {
                self.interrupt_transfer();
            }
            self.step(&format!(r#"do = "restart", target = "{ABSENT}""#));
        } else {
            self.step(&format!(r#"do = "heal_network", target = "{ABSENT}""#));
        }
        self.step(r#"do = "clients_resume""#);
        self.wait_caught_up(ABSENT);
        self.step(r#"do = "clients_pause""#);
    }

    /// Makes sure that the absent member needs a snapshot. With its usual sizes, a running member keeps thousands of entries,
    /// but a restarted one has only those after its last snapshot.
    fn discard_missed_entries(&mut self) {
        if self.has(Part::SmallerSizes) {
            let event = format!(r#"{{ needs_snapshot = "{ABSENT}", within = "40 s" }}"#);
            self.step(&format!(r#"do = "sleep", when = {event}"#));
        } else {
            self.crash_both_others();
            self.move_leader(LEADER);
        }
    }

    /// Kills the absent member while it receives its snapshot.
    fn interrupt_transfer(&mut self) {
        let steps = r#"
            do = "slow_link", target = "$via", bandwidth = 50000
            do = "restart", target = "$via", wait_ready = false
            do = "kill", when = { log = "receiving database snapshot", of = "$via", within = "40 s" }, after = "300 ms", target = "$via"
            do = "heal_network", target = "$via""#;
        self.steps(steps, 0, ABSENT);
    }

    fn crash_both_others(&mut self) {
        let steps = r#"
            do = "kill", target = "m2"
            do = "kill", target = "$via"
            do = "restart", target = "$via", wait_ready = false
            do = "restart", target = "m2""#;
        self.steps(steps, 0, LEADER);
        self.wait_caught_up(LEADER);
    }

    /// Uses a member as a gateway and a replica, and then as the leader.
    fn probe(&mut self, absence: usize, member: &str) {
        let mut states = self.scheduled_together();
        states.retain(|state| self.is_auth_on || state.needs != Some(Part::Auth));
        for state in &states {
            self.probe_steps(state.probe, absence + 2, member);
        }
        self.move_leader(member);
        for state in &states {
            self.probe_steps(state.leader_probe, absence + 2, member);
        }
        self.move_leader(LEADER);
    }

    /// The leader appends an entry that its successor replaces.
    fn overwrite_entry(&mut self) {
        if self.has_partitions() {
            let steps = r#"
                do = "request", target = "$via", send = ["get"]
                do = "cut", target = "$via"
                do = "request", target = "$via", call = "KV/Put", request = { key.text = "k/lost", value.text = "$value" }, no_success = "300 ms"
                do = "request", target = "m2", call = "KV/Put", request = { key.text = "k/won", value.text = "$value" }, within = "40 s"
                do = "heal_network", target = "$via""#;
            self.steps(steps, 0, LEADER);
            self.wait_caught_up("all");
        }
    }

    /// Members have uncommitted puts when they defragment, and apply more before their next commit.
    fn defragment(&mut self, target: &str) {
        self.puts(3);
        if self.has(Part::Defragmentation) {
            self.step(&format!(r#"do = "defragment", target = "{target}""#));
        }
        self.puts(3);
    }

    fn move_leader(&mut self, member: &str) {
        if self.has(Part::Peers) && self.has(Part::LeaderTransfers) {
            self.step(&format!(r#"do = "move_leader", target = "{member}""#));
        }
    }

    fn compare(&mut self) {
        if self.has(Part::Peers) {
            self.step(r#"do = "compare_members""#);
        }
    }

    fn wait_caught_up(&mut self, target: &str) {
        self.step(&format!(
            r#"do = "wait_caught_up", target = "{target}", timeout = "40 s""#
        ));
    }

    fn puts(&mut self, count: u32) {
        self.step(&format!(
            r#"do = "puts", count = {count}, prefix = "fill/", via = "{LEADER}""#
        ));
    }

    /// A member that a known bug has damaged fails its probes, and the rest of the scenario must still run.
    fn probe_steps(&mut self, lines: &str, instance: usize, member: &str) {
        let probes = lines.replace(r#"do = "request","#, r#"do = "request", probe = true,"#);
        self.steps(&probes, instance, member);
    }

    /// Adds steps of the table of states, and fills in their placeholders.
    fn steps(&mut self, lines: &str, instance: usize, via: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let mut step = expand_operations(line)
                .replace("$via", via)
                .replace("$newer", &(instance + 1).to_string())
                .replace("$older", &instance.saturating_sub(1).to_string())
                .replace("$n", &instance.to_string());
            while step.contains("$value") {
                self.values += 1;
                let value = format!("v{:x<VALUE_BYTES$}", self.values);
                step = step.replacen("$value", &value, 1);
            }
            if step.contains("auth_enable") || step.contains("auth_disable") {
                self.is_auth_on = step.contains("auth_enable");
            }
            self.step(&step);
        }
    }

    fn step(&mut self, fields: &str) {
        self.text += &format!("  {{ {fields} }},\n");
    }

    fn comment(&mut self, text: &str) {
        self.text += &format!("  # {text}\n");
    }
}

/// Replaces each `$put(…)` and `$delete(…)` by the operation of a transaction.
fn expand_operations(line: &str) -> String {
    let mut line = line.to_owned();
    for (name, field, value) in [
        ("$put(", "request_put", r#", value.text = "$value""#),
        ("$delete(", "request_delete_range", ""),
    ] {
        while let Some((before, rest)) = line.split_once(name)
            && let Some((arguments, after)) = rest.split_once(')')
        {
            let (key, lease) = match arguments.split_once(' ') {
                Some((key, lease)) => (key, format!(", lease = {lease}")),
                None => (arguments, String::new()),
            };
            line =
                format!(r#"{before}{{ {field} = {{ key.text = "{key}"{value}{lease} }} }}{after}"#);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::super::VARIANTS;
    use super::*;

    #[test]
    fn every_change_in_the_table_happens_while_the_member_is_away() {
        let variant = &VARIANTS[3];
        let parts = variant.parts();
        let text = Script::new(variant, &parts).write();
        let mut while_away = String::new();
        let mut is_away = false;
        for line in text.lines() {
            let acts = |action: &str| line.contains(&format!(r#""{action}", target = "{ABSENT}""#));
            is_away =
                acts("cut") || acts("kill") || is_away && !acts("heal_network") && !acts("restart");
            if is_away {
                while_away += line;
            }
        }
        for state in STATES {
            for steps in [state.set, state.change, state.clear] {
                let mut script = Script::new(variant, &parts);
                // Every phase has an absence for instance 3.
                script.steps(steps, 3, LEADER);
                for step in script.text.lines() {
                    let start = step.split("value.text").next().unwrap();
                    assert!(while_away.contains(start), "{}: {step}", state.name);
                }
            }
        }
    }
}
