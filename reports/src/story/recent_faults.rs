//! Names the faults that were active when a violation began, or had just ended.

use checker::history::words::{and, printable};

use super::Trigger;
use super::event::{RECENT_NS, has_interrupted};
use super::violation::Violation;
use crate::clock::moment;
use crate::faults::{LandedFault, landed};
use crate::recorded::Recorded;

const NAMED_MAX: usize = 3;

/// The text of the row `Faults`. It omits crashes, which have their own row, and the `trigger`, which the summary tells.
pub(super) fn describe(
    recorded: &Recorded<'_>,
    violation: &Violation<'_>,
    trigger: Option<&Trigger>,
) -> Option<String> {
    if violation.crash_window.is_some() {
        return None;
    }
    let onset = violation.onset(recorded)?;
    let is_own = |fault: &LandedFault<'_, '_>| {
        let members = fault.members();
        members.is_empty()
            || violation.members.is_empty()
            || members
                .iter()
                .any(|member| violation.members.contains(member))
    };
    let mut faults = landed(&recorded.faults);
    faults.retain(|fault| {
        fault.from <= onset
            && onset.saturating_sub(fault.until) <= RECENT_NS
            && !fault.is_crash()
            && trigger.is_none_or(|trigger| !tells(trigger, fault))
    });
    // Delays last for the whole run, so they say least about this moment.
    faults.sort_by_key(|fault| {
        (
            fault.step.is_of_delays(),
            !is_own(fault),
            onset.saturating_sub(fault.until),
        )
    });
    faults.truncate(NAMED_MAX);
    let phrases: Vec<_> = faults
        .iter()
        .map(|fault| describe_one(fault, onset))
        .collect();
    (!phrases.is_empty()).then(|| phrases.join("; "))
}

/// Whether the trigger is this fault, or the crash that interrupted it.
fn tells(trigger: &Trigger, fault: &LandedFault<'_, '_>) -> bool {
    trigger.at == fault.from || has_interrupted(&trigger.member, trigger.at, fault.step)
}

fn describe_one(fault: &LandedFault<'_, '_>, onset: u64) -> String {
    if fault.step.is_of_delays() {
        return printable(&format!(
            "threads of {} were being delayed",
            and(fault.members())
        ));
    }
    let phrases = fault.phrases().join("; ");
    if fault.until >= onset {
        format!("{phrases} (still active)")
    } else if fault.is_interrupted() || moment(fault.until) == moment(fault.took_effect_at()) {
        phrases
    } else {
        format!("{phrases} (until {})", moment(fault.until))
    }
}
