//! What a plan records of its generation: where its values came from, and which parts of the scenario it omits.

use serde::{Deserialize, Serialize};

use crate::plan::Plan;

/// Follows the text of a value that the user set.
const GIVEN: &str = " (given)";

/// One entry of [`Plan::notes`]. `plan.toml` and reports show it as a [name](Self::name) and a [text](Self::text).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(String, String)", into = "(String, String)")]
pub enum Note {
    /// A value that was sampled from the seed, or that gauntlet chose.
    Chosen { name: String, value: String },
    /// A value from the command line.
    Given { name: String, value: String },
    /// Something that the run does without. The result lists it as not covered.
    Omitted(Omission, String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// A part of the scenario that the store or its deployment does not support.
    Part,
    /// Something that the machine denies.
    Denied,
    /// The trigger of a known bug.
    Trigger,
    /// A flag that a binary does not accept.
    Flag,
}

impl Omission {
    const ALL: [Self; 4] = [Self::Part, Self::Denied, Self::Trigger, Self::Flag];

    fn name(self) -> &'static str {
        match self {
            Self::Part => "left_out",
            Self::Denied => "denied",
            Self::Trigger => "avoided",
            Self::Flag => "cluster.flags_omitted",
        }
    }
}

impl Note {
    pub fn chosen(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self::Chosen {
            name: name.into(),
            value: value.into(),
        }
    }

    pub fn given(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self::Given {
            name: name.into(),
            value: value.into(),
        }
    }

    /// Usually the path of a field of the plan, such as `cluster.election_ms`.
    pub fn name(&self) -> &str {
        match self {
            Self::Chosen { name, .. } | Self::Given { name, .. } => name,
            Self::Omitted(omission, _) => omission.name(),
        }
    }

    pub fn text(&self) -> String {
        match self {
            Self::Chosen { value: text, .. } | Self::Omitted(_, text) => text.clone(),
            Self::Given { value, .. } => format!("{value}{GIVEN}"),
        }
    }
}

impl From<(String, String)> for Note {
    fn from((name, text): (String, String)) -> Self {
        if let Some(omission) = Omission::ALL.into_iter().find(|kind| kind.name() == name) {
            Self::Omitted(omission, text)
        } else if let Some(value) = text.strip_suffix(GIVEN) {
            Self::given(name, value)
        } else {
            Self::chosen(name, text)
        }
    }
}

impl From<Note> for (String, String) {
    fn from(note: Note) -> Self {
        (note.name().to_owned(), note.text())
    }
}

impl Plan {
    /// Records that the run omits a part of the scenario, as `what (why)`.
    pub fn note_left_out(&mut self, part: String) {
        self.note_omission(Omission::Part, part);
    }

    /// Records that the run does less than the store allows, because the machine denies something. `denial` has the
    /// cause and the remedy.
    pub fn note_denied(&mut self, denial: String) {
        self.note_omission(Omission::Denied, denial);
    }

    /// Records that members of this store run without a flag of the scenario.
    pub fn note_omitted_flag(&mut self, flag: &str, store: &str) {
        self.note_omission(Omission::Flag, format!("{flag} on {store}"));
    }

    fn note_omission(&mut self, omission: Omission, text: String) {
        let note = Note::Omitted(omission, text);
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// The texts of the omissions of one kind.
    pub fn omissions(&self, wanted: Omission) -> Vec<&str> {
        let texts = self.notes.iter().filter_map(|note| match note {
            Note::Omitted(omission, text) if *omission == wanted => Some(text.as_str()),
            _ => None,
        });
        texts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_keep_their_released_text() {
        let omitted = |omission| Note::Omitted(omission, "x".into());
        for (name, text, note) in [
            ("cluster.tls", "true", Note::chosen("cluster.tls", "true")),
            (
                "cluster.tls",
                "true (given)",
                Note::given("cluster.tls", "true"),
            ),
            ("choices", " (given)", Note::given("choices", "")),
            (
                "traffic.left_out",
                "x",
                Note::chosen("traffic.left_out", "x"),
            ),
            ("left_out", "x", omitted(Omission::Part)),
            ("denied", "x", omitted(Omission::Denied)),
            ("avoided", "x", omitted(Omission::Trigger)),
            ("cluster.flags_omitted", "x", omitted(Omission::Flag)),
        ] {
            let stored = toml::Value::from(vec![name, text]);
            assert_eq!(toml::Value::try_from(&note).unwrap(), stored);
            assert_eq!(stored.try_into::<Note>().unwrap(), note);
        }
    }
}
