//! Describes how members' databases differ in the state that is not keys.

use checker::history::words::and;
use serde::Serialize;

use super::{Inspection, Member};

/// The revisions that a database stores besides those of its keys.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Counters {
    pub auth_revision: Option<u64>,
    /// The revisions of the last compaction that was started, and of the last that finished; 0 for none.
    pub scheduled_compaction: i64,
    pub finished_compaction: i64,
}

fn alarms(member: &Member) -> String {
    if member.alarms.is_empty() {
        "none".into()
    } else {
        member.alarms.join("+")
    }
}

fn auth_revision(member: &Member) -> String {
    let revision = member.counters.auth_revision;
    revision.map_or("none".into(), |revision| revision.to_string())
}

fn compaction(member: &Member) -> String {
    let counters = &member.counters;
    match (counters.scheduled_compaction, counters.finished_compaction) {
        (0, 0) => "none".into(),
        (scheduled, 0) => format!("{scheduled} scheduled but none finished"),
        (scheduled, finished) if scheduled > finished => {
            format!("{scheduled} scheduled but {finished} finished")
        }
        (_, finished) => format!("{finished} finished"),
    }
}

impl Inspection {
    /// One sentence for each of alarms, auth revision, compaction and consistent index in which the databases differ,
    /// and one for those in which they agree. Empty unless at least two databases were read.
    pub fn compare_state(&self) -> Vec<String> {
        type Value = fn(&Member) -> String;
        let properties: [(&str, Value); 4] = [
            ("alarms", alarms),
            ("auth revision", auth_revision),
            ("compaction", compaction),
            ("consistent index", |member| member.noted.to_string()),
        ];
        let members = Vec::from_iter(self.members.iter().filter(|member| member.size > 0));
        if members.len() < 2 {
            return Vec::new();
        }
        let (mut sentences, mut same) = (Vec::new(), Vec::new());
        for (property, value_of) in properties {
            let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
            for member in &members {
                let value = value_of(member);
                match groups.iter_mut().find(|(known, _)| *known == value) {
                    Some((_, names)) => names.push(&member.name),
                    None => groups.push((value, vec![&member.name])),
                }
            }
            if let [(value, _)] = groups.as_slice() {
                same.push(format!("{property} ({value})"));
                continue;
            }
            let values = groups
                .iter()
                .map(|(value, names)| format!("{value} on {}", and(names)));
            sentences.push(format!(
                "The databases differ in {property}: {}.",
                Vec::from_iter(values).join("; ")
            ));
        }
        if !same.is_empty() {
            sentences.push(format!("The databases agree on {}.", and(&same)));
        }
        sentences
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_name_every_member_that_was_read() {
        let member = |name: &str, size, finished_compaction| Member {
            name: name.into(),
            size,
            noted: 90,
            counters: Counters {
                auth_revision: Some(7),
                scheduled_compaction: 40,
                finished_compaction,
            },
            ..Member::default()
        };
        let mut found = Inspection {
            members: vec![
                member("m1", 1, 0),
                member("m2", 1, 40),
                member("m3", 1, 40),
                member("m4", 0, 0),
            ],
            ..Inspection::default()
        };
        found.members[1].alarms = vec!["NOSPACE".into()];
        assert_eq!(
            found.compare_state(),
            [
                "The databases differ in alarms: none on m1 and m3; NOSPACE on m2.",
                "The databases differ in compaction: 40 scheduled but none finished on m1; 40 finished on m2 and m3.",
                "The databases agree on auth revision (7) and consistent index (90).",
            ]
        );
    }
}
