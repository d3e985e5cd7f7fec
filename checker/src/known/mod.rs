//! Decides whether a finding is a known bug, and whether two findings are the same failure. Every command uses
//! this module; the bugs themselves are data (`scenarios/bugs`).
//!
//! One run cannot tell a bug from a regression with the same symptom. So on a user's own build, a failure
//! [only resembles](crate::verdict::Known::only_resembles) the bug that it matches, unless its evidence is the cause.
//!
//! | term | meaning |
//! | --- | --- |
//! | defect | what is wrong with one member's state, recorded with a [`DefectSymptom`](crate::history::DefectSymptom) |
//! | [`Signature`] | a description of the findings that one bug produces |
//! | [`Precondition`] | an event that must precede a finding for a signature to match |
//! | [`Effect`](crate::history::Effect) | a recorded event on one member, from which most preconditions are found |
//! | attribution | the assignment of a run's violations to [`KnownBug`]s; what remains is new |
//! | excuse | a cause, with the members, the time and the part of the state whose violations it explains |
//! | [`MemberRelease`] | the release that a member ran, which limits the bugs that its findings can be |
//! | [`Failure`] | a finding without its keys, revisions, members and times, for comparing runs |
//! | likeness | how closely one failure repeats another |
//! | target | the failures that reruns look for, and those that they ignore |
//! | [`DiskSymptom`] | a symptom in a member's files |

mod attribution;
mod context;
pub(crate) mod defects;
mod detection;
mod disk_symptom;
mod excuse;
mod failure;
mod fingerprints;
pub mod fixed;
mod likeness;
mod members;
mod preconditions;
mod releases;
pub(crate) mod revocations;
mod signature;
mod target;

pub use crate::run::MemberRelease;
pub(crate) use attribution::{
    BugCause, BugExcuse, attribute, attribute_by_scenario, possible_bugs, resembled,
};
pub use attribution::{Frequency, KnownBug};
pub use context::has_served;
pub(crate) use context::with_context;
pub use disk_symptom::DiskSymptom;
pub(crate) use excuse::{Excuse, Part, Rejudged, Violation};
pub use failure::Failure;
pub use fingerprints::{fingerprint, is_fingerprint};
pub use likeness::Likeness;
pub(crate) use members::{Members, Names, involved, leader_before, with_copies};
pub use preconditions::{PRECONDITIONS, Precondition, writes_with_rejectable_read};
pub(crate) use preconditions::{loses_power, select_effects, select_preconditions};
pub use signature::Signature;
pub use target::{Relation, Target};
