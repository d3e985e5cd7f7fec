//! The step that damages a stopped member's files.

use failpoints::Pattern;
use serde::{Deserialize, Serialize};

use super::Target;
use crate::field::Field;
use crate::fields::Fields;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DamageFiles {
    pub target: Target,
    /// A glob for file names or, if it contains a slash, for paths within the data directory.
    pub paths: String,
    pub files: FileChoice,
    pub how: Damage,
    /// The position in each file, in percent of the part before its trailing zeros.
    pub at: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Damage {
    Remove,
    Truncate,
    /// One bit is flipped.
    Flip,
    /// One block of 4 KiB is overwritten with zeros.
    Zero,
}

/// Which of the matching files are damaged, in the order of their paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileChoice {
    All,
    First,
    Last,
}

impl DamageFiles {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let target = f.target();
        let field = f.require("paths", "a pattern such as \"*.wal\", \"db\" or \"*\"");
        let choices = field
            .as_ref()
            .and_then(Field::string_choices)
            .unwrap_or(vec![String::new()]);
        if let Some((field, error)) =
            field.zip(choices.iter().find_map(|paths| Pattern::new(paths).err()))
        {
            field.problem(format!("{error}; allowed: for example \"*.wal\""));
        }
        for paths in &choices {
            reject_outside(f, "paths", paths);
        }
        let paths = f.draft.pick(&choices).clone();
        if choices.len() > 1 {
            f.note("paths", &paths);
        }
        let files = [
            ("all", FileChoice::All),
            ("first", FileChoice::First),
            ("last", FileChoice::Last),
        ];
        let ways = [
            ("remove", Damage::Remove),
            ("truncate", Damage::Truncate),
            ("flip", Damage::Flip),
            ("zero", Damage::Zero),
        ];
        f.require("how", "remove, truncate, flip or zero");
        let damage = Self {
            target,
            paths,
            files: f.pick("files", "choice of files", &files),
            how: f.pick("how", "kind of damage", &ways),
            at: f.count("at", 0..=99, 50),
        };
        if f.is_always("how", "remove") {
            f.warn_ignored("at", "this is ignored, since whole files are removed");
        }
        damage
    }
}

/// Reports a pattern of the field `name` that no path relative to a member's data directory can match.
pub(super) fn reject_outside(f: &mut Fields<'_, '_>, name: &'static str, pattern: &str) {
    let is_absolute = pattern.starts_with(['/', '~']) || pattern.starts_with("{/");
    let has_dots = pattern
        .split(['/', '{', ',', '}'])
        .any(|part| matches!(part, "." | ".."));
    if (is_absolute || has_dots)
        && let Some(field) = f.take(name)
    {
        field.problem(format!(
            "{pattern:?} could match only outside the member's data directory; write a relative path without \".\" or \"..\", such as \"member/wal/*.wal\""
        ));
    }
}
