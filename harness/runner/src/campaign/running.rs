//! The scenarios that this process is running, for a job's progress line.

use std::sync::{Mutex, MutexGuard, PoisonError};

use checker::history::words::printable;

static NAMES: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn names() -> MutexGuard<'static, Vec<String>> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lists a scenario as running until it is dropped.
pub struct Running(String);

impl Running {
    pub fn start(scenario: &str) -> Self {
        let name = printable(scenario);
        names().push(name.clone());
        Self(name)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut names = names();
        if let Some(position) = names.iter().position(|name| *name == self.0) {
            names.remove(position);
        }
    }
}

/// Such as `running: steady, defrag-crash`, in the order in which they began. Empty if nothing is running.
pub(crate) fn describe() -> String {
    let names = names();
    if names.is_empty() {
        String::new()
    } else {
        format!("running: {}", names.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_is_listed_until_its_last_run_ends() {
        let first = Running::start("listed-twice");
        let second = Running::start("listed-twice");
        drop(first);
        assert_eq!(describe().matches("listed-twice").count(), 1);
        drop(second);
        assert!(!describe().contains("listed-twice"));
    }
}
