//! Reads the targets of steps, sampling those that are random.

use super::target::Target;
use crate::draft::Draft;
use crate::error::{At, Flaw};
use crate::field::Field;
use crate::fields::Fields;
use crate::names::{is_member_name, suggest};

impl Fields<'_, '_> {
    /// Reads the step's `target`, and the alias that `as` gives it for later steps.
    pub(super) fn target(&mut self) -> Target {
        let field = self.require("target", "");
        let name = self.binding();
        let Some(field) = field else {
            return Target::All;
        };
        let at = At::Target(self.draft.step);
        self.draft.origin(at, field.place(), &self.table.label);
        self.choose(&field, "target", name)
    }

    /// Like [`Self::target`], for a step whose target is optional.
    pub(super) fn target_or(&mut self, default: &str) -> Target {
        if self.take("target").is_some() {
            return self.target();
        }
        let name = self.binding();
        let target = self.draft.find(default, name.as_deref());
        self.bind(name, &target);
        target
    }

    /// Reads a step's optional second target, such as the `to` field of a network fault.
    pub(super) fn others(&mut self, name: &'static str) -> Option<Target> {
        let field = self.take(name)?;
        Some(self.choose(&field, name, None))
    }

    /// Reads an optional target that cannot be a list of choices.
    pub(super) fn optional_target(&mut self, name: &'static str) -> Option<Target> {
        let text = self.optional(name)?;
        let target = self.draft.find(&text, None);
        // Several members are an error for `via`.
        if name != "via" && text.starts_with("all") && target.is_several() {
            self.warn_ignored(name, "only the first of these members counts; name one");
        }
        Some(target)
    }

    /// Replaces the step's target with the current leader.
    pub(super) fn leader_instead(&mut self) -> Target {
        let name = self.draft.cast.binding.take().map(|(name, _)| name);
        let leader = self.draft.find("leader", name.as_deref());
        self.bind(name, &leader);
        leader
    }

    /// Returns the name of the next member to be added, such as `m4`, and gives it the step's `as` alias, if any.
    pub(super) fn new_member(&mut self) -> String {
        let name = self.binding();
        let member = self.next_member();
        self.draft.cast.added += 1;
        self.bind(name, &Target::Member(member.clone()));
        member
    }

    /// The name of the member that the next `member_add` adds.
    pub(super) fn next_member(&self) -> String {
        self.draft.cast.next_member()
    }

    fn choose(&mut self, field: &Field<'_>, noted: &str, name: Option<String>) -> Target {
        let Some(choices) = field.string_choices() else {
            return Target::All;
        };
        let text = self.draft.pick(&choices);
        let target = self.draft.find(text, name.as_deref());
        if choices.len() > 1 || text.ends_with("random") {
            self.note(noted, &target.to_string());
        }
        self.bind(name, &target);
        target
    }

    fn bind(&mut self, name: Option<String>, target: &Target) {
        let found = match target {
            Target::Leader(name) | Target::Follower(name) => Target::Bound(name.clone()),
            other => other.clone(),
        };
        if let Some(name) = name {
            self.draft.cast.binding = Some((name, found));
        }
    }

    fn binding(&mut self) -> Option<String> {
        let field = self.take("as")?;
        let name = field.string()?;
        let word = name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-');
        if name.is_empty() || !word || is_member_name(&name) || RESERVED.contains(&name.as_str()) {
            field.problem(format!(
                "{name:?} cannot be bound; allowed: letters, digits, '_' and '-', but no member's \
                 name and none of {}",
                RESERVED.join(", ")
            ));
            return None;
        }
        Some(name)
    }
}

impl Draft {
    /// Parses a step's target, such as `m1`, `random` or `leader`. A leader or follower is chosen only at run time, and
    /// gets the alias `name`.
    fn find(&mut self, text: &str, name: Option<&str>) -> Target {
        let at_run_time = format!("{}@{}", name.unwrap_or_default(), self.step + 1);
        match text {
            "all" => return Target::All,
            "random" => return Target::Member(self.any_member()),
            "all but random" => return Target::AllBut(self.any_member()),
            "leader" => return Target::Leader(at_run_time),
            "follower" => return Target::Follower(at_run_time),
            _ => {}
        }
        if let Some(service) = text.strip_prefix("service ") {
            return Target::Service(service.trim().to_owned());
        }
        let (but, name) = match text.strip_prefix("all but ") {
            Some(name) => (true, name.trim()),
            None => (false, text),
        };
        let message = match (self.cast.named(name), but) {
            (Some(target), false) => return target,
            (Some(Target::Member(name)), true) => return Target::AllBut(name),
            (Some(Target::Bound(name)), true) => return Target::AllButBound(name),
            (Some(_), true) => {
                format!("{name:?} is not one member here, so \"all but {name}\" is meaningless")
            }
            (None, true) if matches!(name, "leader" | "follower") => format!(
                "\"all but\" needs a member's name: add as = \"chosen\" to an earlier step with target = {name:?}, \
                 and write \"all but chosen\""
            ),
            (None, _) => {
                let members: Vec<_> = self.cast.members().collect();
                let words = [
                    "random",
                    "all",
                    "leader",
                    "follower",
                    "joining",
                    "all but NAME",
                ];
                let words = if but { &["random"][..] } else { &words[..] };
                let known = words
                    .iter()
                    .copied()
                    .chain(members.iter().map(String::as_str));
                let hint = suggest(
                    name,
                    known.chain(self.cast.bound.keys().map(String::as_str)),
                );
                format!("target {name:?} is neither a member nor bound by an earlier \"as\"{hint}")
            }
        };
        self.flaws.push(Flaw {
            at: At::Target(self.step),
            message,
        });
        Target::All
    }
}

/// Target keywords, which cannot be used as aliases.
const RESERVED: [&str; 5] = ["random", "all", "leader", "follower", "but"];
