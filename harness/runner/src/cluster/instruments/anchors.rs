//! Finds the anchors that a binary lacks.
//!
//! An *anchor* is something of etcd's internals that a scenario names: a function, failpoint, constant, log message, error
//! text or metric. It is *stale* if the build lacks it, or completes its operation without reaching it. That is never the
//! store's fault. A release that gauntlet knows has no stale anchors: a scenario that it cannot run is skipped.

use std::fmt;
use std::path::Path;

use checker::history::{Effect, EffectKind, ObservationRecord};
use client::recorder::RecorderGone;
use failpoints::symbol::SymbolError;
use scenarios::plan::{Arm, Binding, StorePin};
use semver::Version;

use super::{Instruments, shrink};
use crate::cluster::{bind, failpoints_of, functions, logs};

const ABSENT: &str = "is not in the binary";

/// The first release that has all of the harness's own anchors.
const FIRST_WITH_ALL_ANCHORS: Version = Version::new(3, 5, 5);

/// It is displayed as a sentence that begins with the anchor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StaleAnchor {
    pub(crate) anchor: String,
    pub(crate) why: String,
}

impl StaleAnchor {
    pub(crate) fn new(anchor: impl Into<String>, why: impl Into<String>) -> Self {
        Self {
            anchor: anchor.into(),
            why: why.into(),
        }
    }

    pub(crate) fn metric(family: &str) -> Self {
        Self::new(checker::measure::metric_anchor(family), "is not exported")
    }

    pub(crate) fn absent_message(text: &str) -> Self {
        Self::new(format!("the log message {text:?}"), ABSENT)
    }

    pub(crate) fn unlogged_message(text: &str) -> Self {
        Self {
            why: "was not logged".into(),
            ..Self::absent_message(text)
        }
    }

    pub(crate) fn absent_error(text: &str) -> Self {
        Self::new(format!("the error text {text:?}"), ABSENT)
    }
}

impl fmt::Display for StaleAnchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.anchor, self.why)
    }
}

/// The location of a fault, if an unknown build lacks it. A build without any failpoints does not lack a particular one.
pub(crate) fn absent_location(arm: &Arm, store: &StorePin, binary: &Path) -> Option<StaleAnchor> {
    if !store.is_unknown_build() {
        return None;
    }
    let (binding, why) = match bind(arm, store, binary) {
        Ok(Binding::Point(_)) => return None,
        Ok(place) => match functions::find_functions(arm, binary).err()? {
            SymbolError::NotFound { nearest, .. } => {
                let hint = nearest
                    .first()
                    .map(|name| format!("; the nearest name is {name}"));
                (place, ABSENT.to_owned() + &hint.unwrap_or_default())
            }
            SymbolError::Ambiguous { names, .. } => {
                (place, format!("matches {} functions", names.len()))
            }
            _ => return None,
        },
        Err(_) if failpoints_of(store, binary).is_empty() => return None,
        Err(_) => (Binding::Point(arm.point.as_deref()?), ABSENT.to_owned()),
    };
    Some(StaleAnchor::new(arm.describe_location(binding), why))
}

impl Instruments {
    /// Whether the run goes on without a stale anchor, and can pass. Otherwise such an anchor makes it inconclusive.
    pub(crate) fn tolerates_stale_anchors(&self) -> bool {
        self.options.tolerates_stale
    }

    /// Records that the run goes on without an anchor.
    pub(crate) async fn record_stale(&self, stale: &StaleAnchor) -> Result<(), RecorderGone> {
        let StaleAnchor { anchor, why } = stale.clone();
        let recorder = &self.recorder;
        let effect = Effect::new(
            recorder.clock().now(),
            "",
            EffectKind::StaleAnchor { anchor, why },
        );
        recorder.observe(ObservationRecord::Effect(effect)).await
    }

    /// Whether a member runs an unknown build whose string constants lack this text.
    pub(crate) async fn lacks_text(&self, member: &str, text: &str) -> bool {
        let binary = self.host.binary_of(member).await;
        self.options.store.is_unknown_build()
            && crate::cluster::instruments::tracing::symbols(&binary)
                .await
                .is_ok_and(|symbols| symbols.lacks_text(text))
    }

    /// Whether the absence of a text from a member's log shows nothing, because the build lacks it. Only words count,
    /// since text with numbers or punctuation is usually assembled at run time.
    pub(crate) async fn cannot_log(&self, member: &str, text: &str) -> bool {
        let is_words = text.chars().all(|c| c.is_alphabetic() || " -".contains(c));
        is_words && self.lacks_text(member, text).await
    }

    /// Records the harness's own anchors that an unknown build lacks: the numbers of `shrink`, and the log messages from
    /// which it derives events. No scenario names them, so they never make a run inconclusive.
    pub(crate) async fn record_absent_anchors(&self) -> anyhow::Result<()> {
        let options = &self.options;
        let version = options.store.version.parse::<Version>();
        if !options.store.is_unknown_build()
            || !version.is_ok_and(|version| version >= FIRST_WITH_ALL_ANCHORS)
        {
            return Ok(());
        }
        let Ok(symbols) =
            crate::cluster::instruments::tracing::symbols(&options.program.binary).await
        else {
            return Ok(());
        };
        let messages = logs::effect_messages().filter(|message| symbols.lacks_text(message));
        let mut absent: Vec<_> = messages.map(StaleAnchor::absent_message).collect();
        if options.plan.shrink {
            let numbers = shrink::absent_numbers(&symbols);
            absent.extend(numbers.map(|number| StaleAnchor::new(number, ABSENT)));
        }
        for stale in &absent {
            self.record_stale(stale).await?;
        }
        Ok(())
    }
}
