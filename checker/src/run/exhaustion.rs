//! Finds the member processes that failed because of a problem of the test machine, such as a full disk.

use super::Run;
use crate::history::{
    Exhaustion, How, MachineProblem, ObservationRecord, ProcessEvent, ProcessEventKind,
};
use crate::verdict::Finding;

const SIGKILL: i32 = 9;
const SIGXCPU: i32 = 24;
const SIGXFSZ: i32 = 25;

impl Run<'_> {
    /// The machine problems that the records show, earliest first. Errors that a planned fault injected, such as
    /// `enospc`, are not among them.
    pub fn exhaustion(&self) -> Vec<Exhaustion> {
        let observations = self.recorded.observations.list.iter();
        let observed = observations.filter_map(|record| match record {
            ObservationRecord::Exhausted(exhaustion) => Some(exhaustion.clone()),
            _ => None,
        });
        let logged = self.fatal_lines().filter_map(|line| {
            let pid = line.pid.filter(|_| !self.awaits_exit(line))?;
            let problem = MachineProblem::in_log_line(&line.line)?;
            let mut events = self.all_processes().filter(|event| event.pid == pid);
            (!events.any(had_injected_errors)).then(|| Exhaustion {
                at: line.at,
                member: line.member.clone(),
                pid,
                problem,
                evidence: line.line.clone(),
            })
        });
        let exits = self.processes().filter_map(shown_by_exit);
        let mut all: Vec<_> = exits.chain(logged).chain(observed).collect();
        all.sort_by_key(|exhaustion| exhaustion.at);
        all
    }
}

impl Finding {
    /// The reason for an inconclusive verdict when the machine ran out of a resource.
    pub(crate) fn of_exhaustion(exhaustion: &Exhaustion) -> Self {
        let title = exhaustion.problem.describe(&exhaustion.member);
        let finding = Self::new(title, vec![exhaustion.evidence.clone()]);
        finding.about(&[&exhaustion.member]).seen(exhaustion.at)
    }
}

fn had_injected_errors(event: &ProcessEvent) -> bool {
    event.causes.iter().any(|cause| cause.how == How::Failed)
}

fn shown_by_exit(event: &ProcessEvent) -> Option<Exhaustion> {
    let (problem, evidence) = match event.event {
        ProcessEventKind::Started => return None,
        _ if event.is_planned() => return None,
        ProcessEventKind::Signalled { signal: SIGKILL } => {
            (MachineProblem::Killed, "It exited on signal 9.".to_owned())
        }
        ProcessEventKind::Signalled { signal: SIGXCPU } => (
            MachineProblem::Killed,
            "It exceeded the limit on processor time.".to_owned(),
        ),
        ProcessEventKind::Signalled { signal: SIGXFSZ } => (
            MachineProblem::DiskFull,
            "It exceeded the limit on file size.".to_owned(),
        ),
        // A shell that wraps the store reports the signal in its own status.
        ProcessEventKind::Exited { code } if code == 128 + SIGKILL => (
            MachineProblem::Killed,
            format!("It exited with status {code}."),
        ),
        _ if !event.may_be_machine_problem() => return None,
        _ => event
            .last_lines
            .iter()
            .find_map(|line| Some((MachineProblem::in_log_line(line)?, line.clone())))?,
    };
    Some(Exhaustion {
        at: event.at,
        member: event.member.clone(),
        pid: event.pid,
        problem,
        evidence,
    })
}
