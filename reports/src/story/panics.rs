//! Identifies a panic by etcd's own frames. Every summary of a run takes them from here.

use checker::checks::crash_frames;
use checker::history::go_trace::{Frame, crash_traces, identifying_frames};
use checker::verdict::{CheckReport, Finding, Guarantee, constant_words};

use super::Story;
use crate::StackFrame;
use crate::recorded::Recorded;

/// The frames that a story keeps, and those on its first screen. The latter also decide which panics are alike.
const FRAMES_MAX: usize = 12;
const TOP_FRAMES: usize = 4;

/// The frames of the crash that a finding is about, innermost first. Empty for any other finding.
pub(super) fn frames_of(
    recorded: &Recorded<'_>,
    guarantee: Guarantee,
    finding: &Finding,
) -> Vec<Frame> {
    let states = recorded.run.crash_states();
    let mut frames = match states.and_then(|record| finding.crash_window(record)) {
        Some(window) => {
            let lines = window.problem.lines.iter().map(String::as_str);
            identifying_frames(crash_traces(lines))
        }
        None if guarantee == Guarantee::ProcessStaysUp => crash_frames(recorded.run, finding),
        None => Vec::new(),
    };
    frames.truncate(FRAMES_MAX);
    frames
}

/// The innermost function of etcd itself, or else of one of its libraries.
pub(super) fn function(frames: &[Frame]) -> Option<String> {
    let own = frames.iter().find(|frame| frame.is_in_etcd());
    Some(own.or(frames.first())?.name())
}

/// Equal for crashes that probably have the same cause: their top frames or, without a trace, their message.
pub(super) fn identify(frames: &[Frame], finding: &Finding) -> String {
    if frames.is_empty() {
        return constant_words(&finding.says);
    }
    let names: Vec<_> = frames.iter().take(TOP_FRAMES).map(Frame::name).collect();
    names.join(" < ")
}

/// The members that crashed as in this finding, including its own, in the order of their names.
pub(super) fn members_alike<'a>(
    recorded: &Recorded<'_>,
    check: &'a CheckReport,
    finding: &Finding,
) -> Vec<&'a String> {
    let identity = |finding| identify(&frames_of(recorded, check.guarantee, finding), finding);
    let own = identity(finding);
    let alike = check
        .findings
        .iter()
        .filter(|other| other.kind == finding.kind && identity(other) == own);
    let mut members: Vec<_> = alike.flat_map(|other| &other.members).collect();
    members.sort_by_key(|name| (name.len(), *name));
    members.dedup();
    members
}

pub(super) fn shorten(frames: &[Frame]) -> Vec<StackFrame> {
    let shorten_one = |frame: &Frame| StackFrame {
        function: frame.name(),
        location: frame.file_and_line().to_owned(),
    };
    frames.iter().map(shorten_one).collect()
}

impl Story {
    pub(crate) fn top_frames(&self) -> &[StackFrame] {
        let frames = &self.guarantees.frames;
        &frames[..frames.len().min(TOP_FRAMES)]
    }

    /// The top frames in one line, each followed by its caller. Empty without a panic.
    pub(crate) fn stack_line(&self) -> String {
        let frames: Vec<_> = self.top_frames().iter().map(ToString::to_string).collect();
        frames.join(" ← ")
    }
}
