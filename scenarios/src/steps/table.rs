//! The [`actions!`] macro, which generates the code for each row of the table of actions.

use checker::history::FaultAction;
use checker::history::action_traits::{Role, Selects, TargetState};

use crate::stores::Feature;

/// A summary of an action's row in [`FaultAction`].
#[derive(Clone, Copy, Debug)]
pub struct About {
    /// The action's name in scenario files, `faults.jsonl` and reports.
    pub name: &'static str,
    /// Whether the target must be a single member.
    pub one: bool,
    /// The etcd features that the action needs.
    pub needs: &'static [Feature],
    /// The name of the action that undoes this one, such as `resume` for `pause`.
    pub until: Option<&'static str>,
    /// For an action that undoes another: what an earlier step must have done to the target, as a verb for the error
    /// message. For example, "pauses" for `resume`.
    pub after: Option<&'static str>,
    /// A phrase for reports, such as "was killed". Empty unless the step itself is a fault.
    pub effect: &'static str,
    /// Whether the action only waits, writes or heals, and so is not a fault.
    pub quiet: bool,
}

impl About {
    pub(super) fn of(action: FaultAction, needs: &'static [Feature]) -> Self {
        let traits = action.traits();
        Self {
            name: action.name(),
            one: traits.target != TargetState::NoTarget && !traits.selects(Selects::Several),
            needs,
            until: traits.ended_by().first().map(|end| end.name()),
            after: match traits.role {
                Role::Undo(verb) => Some(verb),
                _ => None,
            },
            effect: traits.phrase().unwrap_or_default(),
            quiet: traits.is_quiet(),
        }
    }
}

/// Defines the `Action` enum with its metadata and parser. A row is
///
/// ```text
/// /// Its effect.
/// Variant "name in files" [needs = features] { field: type = how it is read and sampled }
/// ```
///
/// or `Variant "name" (Struct)` with a `Struct::read`, if fields are not sampled in declaration order. `f` is the
/// step's table. Fields are read and sampled in the order of the row. [`FaultAction`] must have a variant of the same name.
macro_rules! actions {
    ($f:ident; $(
        $(#[$about:meta])*
        $variant:ident $name:literal $([needs = &[$($feature:expr),+]])?
        $(($own:ident))?
        $({ $($field:ident: $type:ty = $read:expr),+ })?
    )*) => {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "do")]
        pub enum Action { $(
            $(#[$about])*
            #[serde(rename = $name)]
            $variant $(($own))? $({ $(
                #[doc = concat!("In a file: `", stringify!($read), "`.")]
                $field: $type,
            )+ })?,
        )* }

        pub(crate) static ACTIONS: LazyLock<Vec<About>> = LazyLock::new(|| vec![$(
            About::of(FaultAction::$variant, &[$($($feature),+)?]),
        )*]);

        impl Action {
            /// The name used in scenario files, `faults.jsonl` and reports.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $name,)* }
            }

            pub fn kind(&self) -> FaultAction {
                match self { $(Self::$variant { .. } => FaultAction::$variant,)* }
            }

            pub fn target(&self) -> Option<&Target> {
                match self {
                    $($(Self::$variant($own { target, .. }) => Some(target),)?)*
                    $($(Self::$variant { $($field),+ } => {
                        let fields: &[&dyn Any] = &[$($field),+];
                        fields.iter().find_map(|field| field.downcast_ref())
                    })?)*
                    _ => None,
                }
            }

            /// Reads the action of this name, sampling its fields. `None` if there is no such action.
            pub(super) fn read(name: &str, $f: &mut Fields<'_, '_>) -> Option<Self> {
                Some(match name {
                    $($name => Self::$variant $(($own::read($f)))? $({ $($field: $read),+ })?,)*
                    _ => return None,
                })
            }
        }
    };
}

pub(super) use actions;
