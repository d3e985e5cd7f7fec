//! Renders the inspection of members' files, for terminals and pages.

use checker::history::words::and;
use maud::{Markup, html};
use serde::Serialize;

use crate::document::Document;
use crate::text::Text;

const WIDTH: usize = 80;
/// Keys that are shown first.
const KEYS: usize = 3;

/// What was found in members' files, as data.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Inspection {
    pub build: String,
    pub verdict: Verdict,
    /// Members were asked, and no files were read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    pub members: Vec<Member>,
    /// How many of them were held against what the log comes to.
    pub replayed: usize,
    /// Where they part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Since>,
    /// The known bug that does just that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bug: Option<Bug>,
    /// Their logs disagree about what was agreed on: acknowledged entries were replaced, and no member has all.
    pub split: bool,
    /// Most of the cluster's members are not here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left: Option<Left>,
    /// Keys that differ, with their values by member.
    pub keys: Vec<Key>,
    /// How many there are in all, and how many keys the cluster should have.
    pub keys_differ: usize,
    pub keys_all: usize,
    /// What the files cannot say, and what is missing for it.
    pub missing: Vec<String>,
}

/// What a cluster can begin anew with, where no majority is left.
#[derive(Clone, Debug, Serialize)]
pub struct Left {
    /// Voters of the cluster.
    pub of: usize,
    /// The member with the newest entries.
    pub newest: String,
    pub term: u64,
    pub entry: u64,
    /// The first entry that a start with `--force-new-cluster` drops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drops: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Same,
    Differ,
    /// They do not differ, and one cannot be read whole or will not start.
    Damaged,
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Member {
    pub name: String,
    /// The oldest release of its cluster, as it noted it.
    pub release: String,
    pub revision: i64,
    /// As `etcdctl endpoint hashkv` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<u32>,
    /// The last entry of the log that its database notes.
    pub noted: u64,
    /// The last entry of its log; 0 where there is none.
    pub last_entry: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wrong: Option<Wrong>,
    /// What is odd, and does no harm.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// What is wrong with a member.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Wrong {
    /// Its database holds what later entries wrote than the one that it notes: they are applied again.
    Twice {
        from: u64,
        to: u64,
        becomes: i64,
        instead: i64,
    },
    /// It applied entries again from this revision on.
    Again {
        from: u64,
        revision: i64,
        instead: i64,
    },
    /// It counts revisions too low, since a compaction or before it.
    Behind {
        by: i64,
        compacted: i64,
    },
    /// It notes an entry, and lacks what that wrote.
    Lost {
        entry: u64,
    },
    /// It applied something otherwise.
    Otherwise {
        /// The revision that the log comes to, where that is known.
        #[serde(skip_serializing_if = "Option::is_none")]
        instead: Option<i64>,
    },
    Damaged {
        why: String,
    },
    /// It will not start.
    Stuck {
        why: String,
    },
}

#[derive(Clone, Debug, Serialize)]
pub struct Since {
    pub revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<u64>,
    /// The request that was agreed on there, and whose it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Bug {
    pub name: String,
    pub title: String,
    /// Whether the release is known to have it, and not only its branch.
    pub certain: bool,
    pub state: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Key {
    pub key: String,
    /// By member; none where it has no such key.
    pub values: Vec<Option<String>>,
}

/// A value on one line: its beginning, and its end, which may say of which revision it is.
fn shortened(value: &str) -> String {
    const BEGINNING: usize = 28;
    const END: usize = 32;
    let letters: Vec<char> = value.chars().collect();
    if letters.len() <= BEGINNING + END {
        return value.to_owned();
    }
    let end = &letters[letters.len() - END..];
    letters[..BEGINNING]
        .iter()
        .chain(&['…'])
        .chain(end)
        .collect()
}

impl Inspection {
    fn names(&self, wrong: bool) -> Vec<&str> {
        let members = self.members.iter();
        let some = members.filter(|member| member.wrong.is_some() == wrong);
        some.map(|member| member.name.as_str()).collect()
    }

    /// The answer in a sentence.
    pub fn sentence(&self) -> String {
        let (odd, sound) = (self.names(true), self.names(false));
        match self.verdict {
            Verdict::Same if self.members.len() == 1 => {
                format!(
                    "{} can be read whole, and nothing is wrong with it.",
                    and(&sound)
                )
            }
            Verdict::Same => format!("{} hold the same.", and(&sound)),
            Verdict::Differ if self.members.len() == 1 => {
                format!("{} does not hold what its log says.", and(&odd))
            }
            Verdict::Differ if odd.is_empty() || sound.is_empty() => {
                format!("{} hold different data.", and([odd, sound].concat()))
            }
            Verdict::Differ => {
                let will = self
                    .members
                    .iter()
                    .any(|member| matches!(member.wrong, Some(Wrong::Twice { .. })));
                let has = match (will, odd.len()) {
                    (true, _) => "will have",
                    (false, 1) => "has",
                    (false, _) => "have",
                };
                format!("{} {has} different data from {}.", and(&odd), and(&sound))
            }
            Verdict::Damaged => format!("{} will not start as it is.", and(&odd)),
            Verdict::Unknown if self.running => "These members could not all be compared.".into(),
            Verdict::Unknown => "The files do not say whether these members hold the same.".into(),
        }
    }

    /// What is wrong with each member, in a sentence or two.
    fn reasons(&self) -> Vec<String> {
        let of = |member: &Member| {
            let name = &member.name;
            let noted = member.noted;
            Some(match member.wrong.as_ref()? {
                Wrong::Twice {
                    from,
                    to,
                    becomes,
                    instead,
                } => format!(
                    "{name}'s database holds what log entries {from} to {to} wrote, but notes entry {noted} as the last. When {name} starts, it applies them a second time: revision {becomes} instead of {instead}, and {} of {} keys differ.",
                    self.keys_differ, self.keys_all
                ),
                Wrong::Again {
                    from,
                    revision,
                    instead,
                } => format!(
                    "{name} applied log entries from {from} on a second time, from revision {revision} on: it has revision {}, and the log comes to {instead}.",
                    member.revision
                ),
                Wrong::Behind { by, compacted } => format!(
                    "{name} counts revisions {by} lower than the log does, from the compaction of revision {compacted} on or earlier: it lacks writes, or gave revisions twice."
                ),
                Wrong::Lost { entry } => format!(
                    "{name}'s database notes log entry {noted} as applied, and lacks what entry {entry} wrote. It will never apply that again."
                ),
                Wrong::Otherwise { instead } => {
                    let revision = member.revision;
                    let comes_to = instead.filter(|instead| *instead != revision);
                    let comes_to = comes_to.map(|instead| {
                        format!(": it has revision {revision}, and the log comes to {instead}")
                    });
                    format!(
                        "{name} applied the log otherwise{}.",
                        comes_to.unwrap_or_default()
                    )
                }
                Wrong::Damaged { why } | Wrong::Stuck { why } => format!("{name}: {why}."),
            })
        };
        self.members.iter().filter_map(of).collect()
    }

    /// What to do, as label and text.
    fn advice(&self) -> Vec<(&'static str, String)> {
        let (odd, sound) = (self.names(true), self.names(false));
        let mut advice = Vec::new();
        if odd.is_empty() || self.verdict == Verdict::Unknown {
            return advice;
        }
        if sound.is_empty() || self.split {
            let newest = self
                .members
                .iter()
                .max_by_key(|member| (member.last_entry, member.revision));
            let newest = newest.map_or("", |member| member.name.as_str());
            advice.push((
                "Keep",
                format!("all of them. {newest} has the newest entries."),
            ));
            return advice;
        }
        advice.push(("Keep", format!("{}.", and(&sound))));
        if self.members.len() > 1 {
            advice.push((
                "Replace",
                format!(
                    "{}: copy its directory, remove the member, empty the directory, add it again.",
                    and(&odd)
                ),
            ));
            advice.push(("Do not", format!("take a snapshot from {}.", and(&odd))));
        }
        advice
    }

    fn known(&self) -> Option<String> {
        let bug = self.bug.as_ref()?;
        let Bug {
            name, title, state, ..
        } = bug;
        Some(match bug.certain {
            true => format!("A known bug, {state}: {name}. The bug: {title}."),
            false => format!(
                "So does a known bug, {state}: {name}. Whether its release has it, --release VERSION says. The bug: {title}."
            ),
        })
    }

    fn left(&self) -> Option<String> {
        let Left {
            of,
            newest,
            term,
            entry,
            drops,
        } = self.left.as_ref()?;
        let here = self.members.len();
        let drops = match drops {
            None => "It loses nothing that it has by a start with --force-new-cluster.".to_owned(),
            Some(first) => {
                let which = match first == entry {
                    true => format!("entry {entry}"),
                    false => format!("entries {first} to {entry}"),
                };
                format!(
                    "A start with --force-new-cluster drops {which}, though clients may have an answer: keep a copy."
                )
            }
        };
        Some(format!(
            "The cluster has {of} voters, and {here} of them cannot go on alone. If the others are gone for good, begin with {newest}, which has the newest entries (term {term}, entry {entry}). {drops}"
        ))
    }

    /// What is wrong, and where they part: some sentences.
    pub fn findings(&self) -> Vec<String> {
        self.reasons()
            .into_iter()
            .chain(self.where_they_part())
            .collect()
    }

    fn where_they_part(&self) -> Option<String> {
        let Since {
            revision,
            entry,
            request,
        } = self.since.as_ref()?;
        let mut text = format!("They part at revision {revision}");
        if let Some(entry) = entry {
            text.push_str(&format!(", which log entry {entry} made"));
        }
        if let Some(request) = request {
            text.push_str(&format!(": {request}"));
        }
        Some(text + ".")
    }

    /// The first screen; `all_keys` lists every difference.
    pub fn text(&self, all_keys: bool) -> String {
        let mut text = Text::new(WIDTH);
        let mark = match self.verdict {
            Verdict::Same => "✓ ",
            Verdict::Unknown => "? ",
            _ => "✕ ",
        };
        text.paragraph(mark, &self.sentence());
        if let Some(known) = self.known() {
            text.paragraph("  ", &known);
        }
        for (number, part) in self.findings().into_iter().enumerate() {
            if number == 0 {
                text.end();
            }
            text.paragraph("  ", &part);
        }
        let shown = if all_keys { usize::MAX } else { KEYS };
        let width = self
            .members
            .iter()
            .map(|one| one.name.chars().count())
            .max();
        for key in self.keys.iter().take(shown) {
            text.paragraph(&" ".repeat(4 + width.unwrap_or(0)), &key.key);
            for (member, value) in self.members.iter().zip(&key.values) {
                let label = format!("  {:width$}  ", member.name, width = width.unwrap_or(0));
                let value = value.as_deref().unwrap_or("no such key");
                text.paragraph(&label, &shortened(value));
            }
        }
        if self.keys.len() > KEYS && !all_keys {
            text.line(&format!(
                "  and {} more keys: --keys lists them",
                self.keys_differ - KEYS
            ));
        }
        for member in &self.members {
            for note in &member.notes {
                text.paragraph("  ", &format!("{}: {note}.", member.name));
            }
        }
        for missing in self.missing.iter().chain(&self.left()) {
            text.paragraph("  ", missing);
        }
        let advice = self.advice();
        if !advice.is_empty() {
            text.end();
        }
        for (label, what) in advice {
            text.paragraph(&format!("  {label:<8} "), &what);
        }
        text.text(false)
    }

    /// The page: the same, with every member's place in the log.
    pub fn html(&self) -> String {
        let document = Document {
            title: &format!("{} · gauntlet", self.sentence()),
            build: &self.build,
            style: concat!(
                include_str!("../assets/theme.css"),
                include_str!("../assets/suite.css")
            ),
            script: "",
            served: false,
        };
        document.around(&html! {
            main {
                p.small {
                    @if self.running { "gauntlet asked " } @else { "gauntlet read the files of " }
                    (self.members.len()) " members"
                }
                h1 { span.odd[self.verdict != Verdict::Same] { (self.sentence()) } }
                @if let Some(known) = self.known() { p { (known) } }
                @for part in self.findings() { p { (part) } }
                @for (label, what) in self.advice() { p { b { (label) } " " (what) } }
                (self.table())
                (self.key_table())
                @for missing in self.missing.iter().chain(&self.left()) { p.note { (missing) } }
            }
        })
    }

    fn table(&self) -> Markup {
        html! {
            table {
                thead { tr { th { "Member" } th { "Revision" } th { "Entry noted" } th { "Last entry" } th { "Release" } } }
                tbody {
                    @for member in &self.members {
                        tr {
                            td { span.odd[member.wrong.is_some()] { (member.name) } }
                            td { (member.revision) }
                            td { (member.noted) }
                            td { @if member.last_entry > 0 { (member.last_entry) } @else { "no log" } }
                            td { (member.release) }
                        }
                    }
                }
            }
        }
    }

    fn key_table(&self) -> Markup {
        html! {
            @if !self.keys.is_empty() {
                table {
                    thead { tr { th { "Key" } @for member in &self.members { th { (member.name) } } } }
                    tbody {
                        @for key in &self.keys {
                            tr {
                                td { (key.key) }
                                @for value in &key.values { td { (shortened(value.as_deref().unwrap_or("no such key"))) } }
                            }
                        }
                    }
                }
            }
        }
    }
}
