//! The [`actions!`] macro, which generates the code for each row of the table of actions.

use crate::stores::Feature;

/// The facts of an action beside what it does.
#[derive(Clone, Copy, Debug)]
pub struct About {
    /// Its name in scenario files, `faults.jsonl` and reports.
    pub name: &'static str,
    /// It is for one member at a time.
    pub one: bool,
    /// The parts of etcd that it needs.
    pub needs: &'static [Feature],
    /// The action that ends its effect: until then it lasts.
    pub until: Option<&'static str>,
    /// The verb for what an earlier step must have done to its target.
    pub after: Option<&'static str>,
    /// What befalls its target, as in "m1 was killed"; empty where that explains nothing.
    pub effect: &'static str,
    /// It only marks when something was awaited, written or put right: it disturbs nobody.
    pub quiet: bool,
}

impl About {
    pub(super) const PLAIN: Self = Self {
        name: "",
        one: false,
        needs: &[],
        until: None,
        after: None,
        effect: "",
        quiet: false,
    };
}

/// Makes the enum `Action` of its rows, and everything that has to know all actions but for what
/// they do. A row is
///
/// ```text
/// /// Its effect.
/// Variant "name in files" [columns of `About`] { field: type = how it is read and drawn }
/// ```
///
/// or, where the order of draws is not that of the fields, `Variant "name" (Struct)` with a
/// `Struct::read`. `f` are the step's fields; fields are read, and drawn, in the order of the row.
macro_rules! actions {
    ($f:ident; $(
        $(#[$about:meta])*
        $variant:ident $name:literal $([$($column:ident = $value:expr),+])?
        $(($own:ident))?
        $({ $($field:ident: $type:ty = $read:expr),+ })?
    )*) => {
        /// An action of the nemesis.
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

        /// Every action there is.
        pub(crate) const ACTIONS: &[About] = &[$(
            About { name: $name, $($($column: $value,)+)? ..About::PLAIN },
        )*];

        impl Action {
            /// The name used in scenario files, `faults.jsonl` and reports.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $name,)* }
            }

            /// Whom it acts on, if that is up to the step.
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

            /// Reads and draws the action of this name; none where there is no such action.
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
