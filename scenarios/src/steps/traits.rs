//! What a step is: its action's row, narrowed by the step's fields.

use checker::history::action_traits::{
    Control, Delivery, Lasts, ProcessChange, RemoteCommand, Role, Selects, TargetState, Touches,
    Traits, Use,
};
use failpoints::disk::Effect;
use failpoints::trace::Act;

use super::{About, Action, Arm, Clients, about};

impl Action {
    /// The action's row, without the effects that these fields rule out.
    pub fn traits(&self) -> Traits {
        let mut traits = self.kind().traits();
        match self {
            Self::Arm(arm) => narrow_to_act(&mut traits, arm),
            Self::Gofail { terms, .. } => narrow_to_terms(&mut traits, terms),
            Self::DiskFault(fault) => {
                if fault.optional {
                    traits.role = Role::ArmedFault;
                }
                if matches!(fault.rule.kind, Effect::SlowFsync { .. }) {
                    traits.process = ProcessChange::Unchanged;
                }
            }
            Self::Request(request) if request.needs_success_at_once() => {
                traits.target = TargetState::Serving;
            }
            Self::Clock(clock) if clock.strobe_ms > 0 => traits.lasts = Lasts::OwnStep,
            Self::Clock(clock) if clock.offset_ms == 0 => reset(&mut traits),
            _ if self.link_clients() == Some(Clients::Only) => traits.control = Control::Nothing,
            _ => {}
        }
        traits
    }

    /// For a network fault, whether it affects the links to clients.
    pub(crate) fn link_clients(&self) -> Option<Clients> {
        match self {
            Self::Cut(cut) => Some(cut.clients),
            Self::SlowLink(slow) => Some(slow.clients),
            Self::DropConnections(drop) => Some(drop.clients),
            _ => None,
        }
    }

    /// Whether this fault is meant to test clients. Such a fault picks its members by where clients send their
    /// requests, and needs no later step to undo it.
    pub fn is_client_fault(&self) -> bool {
        self.traits().delivery == Delivery::FollowsClients
    }

    /// Whether this fault can be set up for a member that has not started yet.
    pub(crate) fn can_precede_start(&self) -> bool {
        self.traits().is_usable(Use::BeforeStart)
    }

    /// Whether the target may be a member that has been removed.
    pub fn applies_to_removed(&self) -> bool {
        self.traits().selects(Selects::Removed)
    }

    /// Whether this action replaces or damages the files of stopped members, and no later step can undo that.
    pub fn alters_stopped_member(&self) -> bool {
        let traits = self.traits();
        traits.target == TargetState::Stopped && traits.lasts == Lasts::Permanently
    }

    /// Whether any voter can receive this action's requests, so that a step's `via` can choose it.
    pub fn takes_via(&self) -> bool {
        self.traits().delivery == Delivery::AnyVoter
    }

    /// Whether members' files may afterwards hold something other than what the cluster's log and release produce.
    pub fn disturbs_files(&self) -> bool {
        self.traits().disturbs_files()
    }

    pub fn about(&self) -> &'static About {
        about(self.name()).unwrap_or_else(|| unreachable!("one row makes variant and name"))
    }
}

fn reset(traits: &mut Traits) {
    traits.role = Role::Reset;
    traits.lasts = Lasts::OwnStep;
}

fn narrow_to_act(traits: &mut Traits, arm: &Arm) {
    if arm.kill_stage().is_some() {
        // Without a breakpoint, the kill is timed.
        traits.control = Control::Command(RemoteCommand::Kill);
    }
    match arm.act {
        Act::Report => {
            traits.role = Role::Probe;
            traits.process = ProcessChange::Unchanged;
            traits.touches = &[];
        }
        Act::Hold { .. } => {
            traits.process = ProcessChange::Unchanged;
            traits.touches = &[Touches::Threads];
        }
        Act::Kill => traits.touches = &[Touches::Threads],
        // The skipped code may have written files.
        Act::Skip { .. } => traits.touches = &[Touches::Disk],
        Act::Fail { .. } | Act::Short { .. } => {}
    }
}

fn narrow_to_terms(traits: &mut Traits, terms: &str) {
    if terms.is_empty() {
        reset(traits);
    }
    if !terms.contains("panic") {
        traits.process = ProcessChange::Unchanged;
    }
    if !terms.contains("return") {
        traits.touches = &[Touches::Threads];
    }
}

#[cfg(test)]
mod tests {
    use checker::history::FaultAction;

    use super::*;

    #[test]
    fn every_row_but_a_record_has_fields() {
        for action in FaultAction::ALL {
            let is_step = action.traits().role != Role::Record;
            assert_eq!(about(action.name()).is_some(), is_step, "{action:?}");
        }
    }

    #[test]
    fn fields_decide_whether_a_step_is_a_lasting_fault() {
        let traits = |fields: &str| {
            let text = format!("name = 's'\ntitle = 'S'\nstep = [{{ target = 'm1', {fields} }}]");
            let scenario = crate::Scenario::parse("s.toml", &text).unwrap();
            let plan = crate::plan(&scenario, 1, &Default::default()).unwrap();
            let traits = plan.steps[0].action.traits();
            (traits.is_fault(), !traits.ended_by().is_empty())
        };
        assert_eq!(traits("do = 'clock', by = '1 h'"), (true, true));
        assert_eq!(
            traits("do = 'clock', by = '1 h', strobe = '10 ms'"),
            (true, false)
        );
        assert_eq!(traits("do = 'clock', by = '0 s'"), (false, false));
        assert_eq!(
            traits("do = 'gofail', failpoint = 'f', terms = 'panic'"),
            (true, true)
        );
        assert_eq!(
            traits("do = 'gofail', failpoint = 'f', terms = ''"),
            (false, false)
        );
    }
}
