//! Renders the inspection of members' files, for terminals and pages.

mod diagnosis;

use checker::history::words::and;
use maud::{Markup, html};
use serde::Serialize;

pub use self::diagnosis::{
    Advice, AdviceKind, AdviceStep, Answer, Answers, Coverage, Finding, FindingKind, InputKind,
};
use crate::document::Document;
use crate::text::Text;

const WIDTH: usize = 80;
const KEYS: usize = 3;

/// The result of inspecting members' files.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Inspection {
    pub build: String,
    pub verdict: Verdict,
    /// Set if running members were queried and no files were read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    pub members: Vec<Member>,
    /// The number of members that were compared with a replay of the WAL.
    pub replayed: usize,
    /// The first revision at which members diverge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Since>,
    /// The known bug whose symptoms match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bug: Option<Bug>,
    /// The WALs disagree on committed entries: acknowledged entries were replaced, and no member has them all.
    pub split: bool,
    /// Set if the inspected members are not a quorum of their cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left: Option<Left>,
    /// Keys that differ, with their values by member.
    pub keys: Vec<Key>,
    /// The total number of differing keys, and the number of keys that the cluster should have.
    pub keys_differ: usize,
    pub keys_all: usize,
    /// Questions that the files leave open, each with the missing input.
    pub missing: Vec<String>,
    /// What to do, in order.
    pub advice: Vec<Advice>,
    pub coverage: Coverage,
}

/// How to recover a cluster that has lost its quorum.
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
    /// The members agree, but one is not fully readable or will not start.
    Damaged,
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Member {
    pub name: String,
    /// The cluster version in its database.
    pub release: String,
    pub revision: i64,
    /// The hash that `etcdctl endpoint hashkv` would return.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<u32>,
    /// The consistent index of its database.
    pub noted: u64,
    /// The index of the last WAL entry, or 0 if there is none.
    pub last_entry: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wrong: Option<Wrong>,
    /// Harmless anomalies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    pub input: InputKind,
    /// The member's `--name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_name: Option<String>,
    /// The member ID and the cluster ID in hexadecimal, as etcdctl prints them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The size of the database in bytes, and the part of it that is in use.
    pub size: u64,
    pub size_in_use: u64,
    /// The active alarms: `NOSPACE` or `CORRUPT`.
    pub alarms: Vec<String>,
    pub answers: Answers,
    /// All problems of the member. `wrong` summarises the most serious, unless there are only alarms.
    pub findings: Vec<Finding>,
    /// The files that were read, such as `member/snap/db` and `2 WAL files (entries 70 to 312)`.
    pub files: Vec<String>,
}

/// A defect in a member's data.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Wrong {
    /// The database has the writes of entries after its consistent index, so a restart will apply them again.
    Twice {
        from: u64,
        to: u64,
        becomes: i64,
        instead: i64,
    },
    /// The member applied entries a second time, starting at this revision.
    Again {
        from: u64,
        revision: i64,
        instead: i64,
    },
    /// The member's revisions are too low, starting at or before a compaction.
    Behind {
        by: i64,
        compacted: i64,
    },
    /// The consistent index covers an entry whose writes are missing.
    Lost {
        entry: u64,
    },
    /// The member's data differs from a replay of the WAL in some other way.
    Otherwise {
        /// The revision that replaying the WAL yields, if known.
        #[serde(skip_serializing_if = "Option::is_none")]
        instead: Option<i64>,
    },
    Damaged {
        why: String,
    },
    /// The member will not start.
    Stuck {
        why: String,
    },
}

#[derive(Clone, Debug, Serialize)]
pub struct Since {
    pub revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<u64>,
    /// The request committed in that entry, and its user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Bug {
    pub name: String,
    pub title: String,
    /// Whether the exact release is known to have the bug, rather than only its branch.
    pub certain: bool,
    pub state: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Key {
    pub key: String,
    /// The value on each member, or `None` if the key is absent there.
    pub values: Vec<Option<String>>,
}

/// Shortens a value to one line. The end is kept, since it may state the revision.
fn shorten(value: &str) -> String {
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

    /// The verdict in one sentence.
    pub fn sentence(&self) -> String {
        let (odd, sound) = (self.names(true), self.names(false));
        match self.verdict {
            Verdict::Same if self.members.len() == 1 => {
                format!(
                    "{} is fully readable, and nothing is wrong with it.",
                    and(&sound)
                )
            }
            Verdict::Same => format!("{} hold the same data.", and(&sound)),
            Verdict::Differ if self.members.len() == 1 => {
                format!("{} has data that does not match its WAL.", and(&odd))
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
            Verdict::Unknown => {
                "The files do not show whether these members hold the same data.".into()
            }
        }
    }

    /// Describes the defect of each faulty member.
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
                    "{name}'s database has the writes of WAL entries {from} to {to}, but its consistent index is {noted}. When {name} starts, it applies them a second time: revision {becomes} instead of {instead}, and {} of {} keys differ.",
                    self.keys_differ, self.keys_all
                ),
                Wrong::Again {
                    from,
                    revision,
                    instead,
                } => format!(
                    "{name} applied the WAL a second time from entry {from}, starting at revision {revision}: it is at revision {}, but the WAL yields {instead}.",
                    member.revision
                ),
                Wrong::Behind { by, compacted } => format!(
                    "{name}'s revisions are {by} lower than the WAL yields, since the compaction at revision {compacted} or earlier: it lost writes, or reused revisions."
                ),
                Wrong::Lost { entry } => format!(
                    "{name}'s database has consistent index {noted}, but lacks the writes of entry {entry}. It will never apply that entry again."
                ),
                Wrong::Otherwise { instead } => {
                    let revision = member.revision;
                    let comes_to = instead.filter(|instead| *instead != revision);
                    let comes_to = comes_to.map(|instead| {
                        format!(": it is at revision {revision}, but the WAL yields {instead}")
                    });
                    format!(
                        "{name} applied the WAL differently{}.",
                        comes_to.unwrap_or_default()
                    )
                }
                Wrong::Damaged { why } | Wrong::Stuck { why } => format!("{name}: {why}."),
            })
        };
        self.members.iter().filter_map(of).collect()
    }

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
        Some(if bug.certain {
            format!("A known bug, {state}: {name}. The bug: {title}.")
        } else {
            format!(
                "This matches a known bug, {state}: {name}. Pass --release VERSION to check whether your release has it. The bug: {title}."
            )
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
            None => "Starting it with --force-new-cluster drops none of its entries.".to_owned(),
            Some(first) => {
                let which = if first == entry {
                    format!("entry {entry}")
                } else {
                    format!("entries {first} to {entry}")
                };
                format!(
                    "Starting it with --force-new-cluster drops {which}, which may have been acknowledged: keep a copy."
                )
            }
        };
        Some(format!(
            "The cluster has {of} voters, and {here} of them cannot form a quorum. If the others are permanently lost, recover from {newest}, which has the newest entries (term {term}, entry {entry}). {drops}"
        ))
    }

    /// Sentences that describe each defect and the point of divergence.
    pub fn findings(&self) -> Vec<String> {
        self.reasons()
            .into_iter()
            .chain(self.describe_divergence())
            .collect()
    }

    fn describe_divergence(&self) -> Option<String> {
        let Since {
            revision,
            entry,
            request,
        } = self.since.as_ref()?;
        let mut text = format!("They diverge at revision {revision}");
        if let Some(entry) = entry {
            text.push_str(&format!(", written by WAL entry {entry}"));
        }
        if let Some(request) = request {
            text.push_str(&format!(": {request}"));
        }
        Some(text + ".")
    }

    /// Renders the result for a terminal. `all_keys` lists every differing key.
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
            .map(|member| member.name.chars().count())
            .max();
        for key in self.keys.iter().take(shown) {
            text.paragraph(&" ".repeat(4 + width.unwrap_or(0)), &key.key);
            for (member, value) in self.members.iter().zip(&key.values) {
                let label = format!("  {:width$}  ", member.name, width = width.unwrap_or(0));
                let value = value.as_deref().unwrap_or("no such key");
                text.paragraph(&label, &shorten(value));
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

    /// Renders the result as a page, which also shows each member's position in the WAL.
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
                    @if self.running { "gauntlet queried " } @else { "gauntlet read the files of " }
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
                thead { tr { th { "Member" } th { "Revision" } th { "Consistent index" } th { "Last entry" } th { "Release" } } }
                tbody {
                    @for member in &self.members {
                        tr {
                            td { span.odd[member.wrong.is_some()] { (member.name) } }
                            td { (member.revision) }
                            td { (member.noted) }
                            td { @if member.last_entry > 0 { (member.last_entry) } @else { "no WAL" } }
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
                                @for value in &key.values { td { (shorten(value.as_deref().unwrap_or("no such key"))) } }
                            }
                        }
                    }
                }
            }
        }
    }
}
