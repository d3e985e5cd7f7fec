//! Translates a plan's steps into shell commands, and describes the steps that have none.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::Bytes;
use scenarios::plan::{Action, Event, Plan, Shape, StagedOperation, Step, Target};

use super::actions::describe_step;
use super::shell::{member_number, seconds, user_name, word};

/// The number of entries that etcd keeps for slow followers after a snapshot, unless a flag changes it.
const CATCH_UP_ENTRIES: u64 = 5_000;

/// The commands for a plan's steps.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) lines: Vec<String>,
    /// A description of each step that the commands do not perform.
    pub(super) omitted: Vec<String>,
    /// The planned time of the last step, in microseconds.
    pub(super) planned_us: u64,
    /// The aliases of members. The script knows each only by its index.
    aliases: Vec<String>,
    /// The members to kill during the next defragmentation. A script cannot choose the stage.
    victims: Option<String>,
}

impl Steps {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut steps = Self::default();
        for (index, step) in plan.steps.iter().enumerate() {
            if plan.rounds.contains(&index) && steps.planned_us / 1_000 >= plan.traffic.time_ms {
                break;
            }
            steps.planned_us = steps.planned_us.saturating_add(step.after_us);
            steps
                .lines
                .push(format!("# Step {}: {}", index + 1, step.action.name()));
            if steps.add(plan, step).is_none() {
                steps
                    .lines
                    .push("# This script cannot perform the step as planned.".into());
                steps.omitted.push(describe_omission(plan, index));
            }
        }
        steps
    }

    /// Adds as much of a step as bash can perform. `None` if that is not all of it.
    fn add(&mut self, plan: &Plan, step: &Step) -> Option<()> {
        let waited = step
            .when
            .as_ref()
            .map_or(Some(()), |when| self.wait_for(plan, &when.event));
        if step.after_us > 0 {
            self.lines.push(format!("sleep {}", seconds(step.after_us)));
        }
        let target = step.action.target();
        let members = target.map_or(Some(String::new()), |target| self.members(target))?;
        if is_isolation(&step.action) {
            self.lines.push(on_each(&members, "signal STOP $m"));
            return None;
        }
        if kills_in_defragmentation(&step.action) {
            self.victims = Some(members);
            return waited;
        }
        if matches!(step.action, Action::Defragment { .. })
            && let Some(victims) = self.victims.take()
        {
            let in_background = Step {
                background: true,
                ..step.clone()
            };
            self.lines.push(command(plan, &in_background, &members)?);
            self.lines.push(on_each(&victims, "stop KILL $m"));
            return waited;
        }
        let command = command(plan, step, &members)?;
        self.lines.extend((!command.is_empty()).then_some(command));
        waited
    }

    fn wait_for(&mut self, plan: &Plan, event: &Event) -> Option<()> {
        let command = match event {
            // An armed fault that the script cannot inject is described at its own step.
            Event::Hit { .. } | Event::InFlight { .. } => return Some(()),
            Event::Log { target, text } => format!(
                "set -- {}; must grep -qFe {} m$1.log",
                self.members(target)?,
                word(text)
            ),
            Event::Leads { target } => format!("must leads {}", self.members(target)?),
            Event::Follows { target } => format!("must follows {}", self.members(target)?),
            Event::Revision { at_least } => format!("must has_revision {at_least}"),
            Event::Writes { count } => format!("puts {count} filler/ 0"),
            Event::Alarm { .. } => "must has_alarm ${voters[@]}".into(),
            Event::NeedsSnapshot { .. } => {
                let kept = plan
                    .cluster
                    .flag_sets()
                    .map(|flags| {
                        flags
                            .number("snapshot-catchup-entries")
                            .unwrap_or(CATCH_UP_ENTRIES)
                    })
                    .fold(0, u64::max);
                let entries = plan.cluster.snapshot_count.saturating_add(kept);
                format!("puts {entries} filler/ 0")
            }
        };
        self.lines.push(command);
        Some(())
    }

    /// The shell expression for a target's members. Adds the command that finds a leader or follower.
    fn members(&mut self, target: &Target) -> Option<String> {
        let bound = |alias: &String| {
            let index = self.aliases.iter().rposition(|other| other == alias)?;
            Some(format!("${{named[{index}]}}"))
        };
        Some(match target {
            Target::Member(name) => member_number(name)?.to_string(),
            Target::AllBut(name) => format!("$(all_but {})", member_number(name)?),
            Target::All => "${members[@]}".into(),
            Target::Bound(alias) => bound(alias)?,
            Target::AllButBound(alias) => format!("$(all_but {})", bound(alias)?),
            Target::Leader(alias) => self.bind(alias, "leader"),
            Target::Follower(alias) => self.bind(alias, "follower"),
            Target::Service(_) => return None,
        })
    }

    fn bind(&mut self, alias: &str, role: &str) -> String {
        let index = self.aliases.len();
        self.aliases.push(alias.to_owned());
        self.lines
            .push(format!("must find_{role}; named[{index}]=${role}"));
        format!("${{named[{index}]}}")
    }
}

pub(super) fn kills_in_defragmentation(action: &Action) -> bool {
    matches!(action, Action::Arm(arm) if arm.kill_stage().is_some_and(|stage| stage.operation == StagedOperation::Defragment))
}

/// Whether the action cuts members off from all peers, to whom they then look paused.
fn is_isolation(action: &Action) -> bool {
    matches!(action, Action::Cut(cut) if cut.shape == Shape::Isolate && cut.to.is_none())
}

/// Repeats a command for each member `$m`.
fn on_each(members: &str, command: &str) -> String {
    if members.parse::<u8>().is_ok() {
        command.replace("$m", members)
    } else {
        format!("for m in {members}; do {command}; done")
    }
}

fn command(plan: &Plan, step: &Step, members: &str) -> Option<String> {
    let each = |command: &str| on_each(members, command);
    let sleep = |millis: &u64| format!("sleep {}", seconds(millis.saturating_mul(1_000)));
    let (mode, checked) = if step.background {
        ("background ", "background")
    } else {
        ("", "must")
    };
    Some(match &step.action {
        Action::Sleep => String::new(),
        Action::Kill { .. } => each("stop KILL $m"),
        Action::Terminate { .. } => each("stop TERM $m"),
        Action::Pause { .. } => each("signal STOP $m"),
        Action::Resume { .. } | Action::HealNetwork { .. } => each("signal CONT $m"),
        Action::Restart {
            wait_ready: true, ..
        } if !step.background => format!("{}; {}", each("start $m"), each("await $m")),
        Action::Restart { .. } => each("start $m"),
        Action::RollingRestart { .. } => each("stop TERM $m; start $m; await $m"),
        Action::PowerCycle { down_ms } => format!(
            "{}; {}; heal",
            on_each("${members[@]}", "stop KILL $m"),
            sleep(down_ms)
        ),
        Action::Heal => "heal".into(),
        Action::WaitCaughtUp { .. } | Action::CompareMembers { .. } => each("await $m"),
        Action::ClientsPause => ": > paused; sleep 0.5".into(),
        Action::ClientsResume => "rm -f paused".into(),
        Action::Defragment { .. } => each(&format!(
            "limit=30 {checked} ask $m maintenance/defragment {{}}"
        )),
        Action::Snapshot { .. } => each(&format!(
            "await $m; limit=30 {mode}post $m maintenance/snapshot {{}} > /dev/null"
        )),
        Action::Inspect { .. } => each("ask $m maintenance/hash {}; ask $m maintenance/hashkv {}"),
        Action::MoveLeader { .. } => each(&format!("{checked} move_leader $m")),
        Action::Compact { behind, physical } => format!("{mode}compact {behind} {physical}"),
        Action::Puts { count, prefix } => format!(
            "{mode}puts {count} {} {}",
            word(prefix),
            plan.traffic.value_bytes
        ),
        Action::FillLog { megabytes } => {
            format!("for _ in {{1..{megabytes}}}; do puts 1 filler/ 1000000; done")
        }
        Action::LeaseChurn { count, prefix } => format!(
            "must pick_member; for i in {{1..{count}}}; do m=$via key=$(b64 {}$i) value= do_lease; done",
            word(prefix)
        ),
        Action::MemberAdd { name, learner } => {
            format!("add_member {} {learner}", member_number(name)?)
        }
        Action::MemberPromote { .. } => each("promote_member $m"),
        Action::MemberRemove { .. } => each("remove_member $m"),
        Action::AlarmRaise { .. } => each("set_alarm ACTIVATE NOSPACE $m"),
        Action::AlarmClear { .. } => {
            each("set_alarm DEACTIVATE NOSPACE $m; set_alarm DEACTIVATE CORRUPT $m")
        }
        Action::CorruptAlarm { for_ms, .. } => each(&format!(
            "set_alarm ACTIVATE CORRUPT $m; {}; set_alarm DEACTIVATE CORRUPT $m",
            sleep(for_ms)
        )),
        Action::AuthEnable => "admin auth/enable {}".into(),
        Action::AuthDisable => "admin auth/disable {}".into(),
        Action::GrantPermission { user, prefix } => grant(user, prefix, "READWRITE")?,
        Action::RevokePermission { user, prefix } => format!(
            r#"admin auth/role/revoke '{{"role":"{}",{}}}'"#,
            user_name(user)?,
            key_range(prefix)
        ),
        _ => return None,
    })
}

/// The command that gives a user's role access to a prefix.
pub(super) fn grant(user: &str, prefix: &str, access: &str) -> Option<String> {
    let (role, range) = (user_name(user)?, key_range(prefix));
    Some(format!(
        r#"admin auth/role/grant '{{"name":"{role}","perm":{{"permType":"{access}",{range}}}}}'"#
    ))
}

fn key_range(prefix: &str) -> String {
    let end = STANDARD.encode(Bytes::from(prefix).prefix_end().as_slice());
    format!(r#""key":"{}","range_end":"{end}""#, STANDARD.encode(prefix))
}

/// Describes in Markdown a step that the script does not perform.
fn describe_omission(plan: &Plan, index: usize) -> String {
    let mut text = format!("Step {}: {}", index + 1, describe_step(plan, index));
    if is_isolation(&plan.steps[index].action) {
        text += " The script pauses the process instead.";
    }
    text
}
