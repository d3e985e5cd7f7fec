//! Pauses clients around a scenario's faults, so that members commit their backends and send only heartbeats.

use toml::{Table, Value};

/// Longer than etcd's default election timeout.
const IDLE_TIME: &str = "1200 ms";

/// To keep runs short, only this many steps get idle time, and a group that contains one is not repeated.
const STEPS_MAX: usize = 2;

#[derive(Clone, Copy)]
pub(super) enum Side {
    Before,
    After,
}

/// Inserts idle time on one side of steps with these actions.
pub(super) fn insert(steps: &mut Vec<Value>, actions: &[String], side: Side) {
    let mut inserter = Inserter {
        actions,
        side,
        done: 0,
        clients_paused: false,
    };
    inserter.rewrite(steps);
}

struct Inserter<'a> {
    actions: &'a [String],
    side: Side,
    /// The number of steps that already have idle time.
    done: usize,
    /// Whether the scenario itself has paused the clients.
    clients_paused: bool,
}

impl Inserter<'_> {
    fn rewrite(&mut self, steps: &mut Vec<Value>) {
        for mut step in std::mem::take(steps) {
            if let Some(Value::Array(nested)) = step.get_mut("steps") {
                let before = self.done;
                self.rewrite(nested);
                if self.done > before
                    && let Some(repeat) = step.get_mut("repeat")
                {
                    *repeat = 1.into();
                }
            }
            let action = step
                .get("do")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned();
            match action.as_str() {
                "clients_pause" => self.clients_paused = true,
                "clients_resume" => self.clients_paused = false,
                _ => {}
            }
            match step {
                Value::Table(fault) if self.selects(&action) && !fault.contains_key("phase") => {
                    self.done += 1;
                    steps.extend(self.surround(fault));
                }
                other => steps.push(other),
            }
        }
    }

    fn selects(&self, action: &String) -> bool {
        self.done < STEPS_MAX && self.actions.contains(action)
    }

    fn surround(&self, mut fault: Table) -> Vec<Value> {
        // The fault's delay is time for traffic, so it comes before the pause.
        let pause =
            (!self.clients_paused).then(|| new_step("clients_pause", fault.remove("after")));
        let resume = (!self.clients_paused).then(|| new_step("clients_resume", None));
        let sleep = new_step("sleep", Some(IDLE_TIME.into()));
        let idle = match self.side {
            Side::Before => [sleep, fault.into()],
            Side::After => [fault.into(), sleep],
        };
        pause.into_iter().chain(idle).chain(resume).collect()
    }
}

fn new_step(action: &str, after: Option<Value>) -> Value {
    let mut step = Table::from_iter([("do".to_owned(), action.into())]);
    step.extend(after.map(|delay| ("after".to_owned(), delay)));
    step.into()
}
