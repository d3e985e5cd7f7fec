//! Describes a plan's steps in Markdown, as instructions for a reader who knows etcd, but not gauntlet.

use std::fmt::Write as _;

use checker::history::words::{and, clock_offset, count};
use failpoints::disk::{Effect, Op, Survival};
use failpoints::network::How;
use scenarios::plan::{
    Act, Action, Arm, Clients, Condition, Cut, Damage, DamageFiles, DelayThreads, DiskFault, Edge,
    Event, FileChoice, Place, Plan, RecordPart, RequestStep, Shape, StepPhase, Target,
};

use super::shell::seconds;
use crate::hunter::markdown::{code, code_list};

/// A noun for an action, without an article. Actions that could stand in for each other, such as a kill at once and a
/// kill at a stage, have the same.
pub fn name_action(action: &Action) -> &'static str {
    match action {
        Action::Arm(arm) => match arm.act {
            Act::Kill => "kill",
            Act::Hold { .. } => "hold",
            Act::Skip { .. } => "skipped call",
            Act::Report => "breakpoint",
            Act::Fail { .. } => "failed system call",
            Act::Short { .. } => "short write",
        },
        Action::Defragment { .. } => "defragmentation",
        Action::Terminate { .. } => "shutdown",
        Action::Cut(_) => "partition",
        Action::SlowLink(_) => "slow link",
        Action::DropConnections(_) => "connection reset",
        Action::FlapConnections { .. } => "series of connection resets",
        Action::LoseResponse { .. } => "lost response",
        Action::CompactPastWatches => "compaction past open watches",
        Action::BlackholeMember { .. } => "network outage",
        Action::ExpireLeases { .. } => "lease expiry",
        Action::ExpireTokens => "token expiry",
        Action::MemberAdd { .. } => "member addition",
        Action::MemberPromote { .. } => "promotion",
        Action::MemberRemove { .. } => "member removal",
        Action::MemberUpdate { .. } => "member update",
        Action::Accounts { .. } => "change of accounts",
        Action::GrantPermission { .. } => "granted permission",
        Action::RevokePermission { .. } => "revoked permission",
        Action::FillLog { .. } => "large WAL",
        Action::Compact { .. } => "compaction",
        Action::Snapshot { .. } => "Snapshot request",
        Action::MoveLeader { .. } => "leader transfer",
        Action::AlarmRaise { .. } => "NOSPACE alarm",
        Action::CorruptAlarm { .. } => "CORRUPT alarm",
        Action::AuthDisable => "period without auth",
        Action::LeaseChurn { .. } => "series of leases",
        Action::SortedReads { .. } => "slow transaction",
        Action::UnhelpfulClients(_) => "stall of clients",
        Action::PowerCycle { .. } => "kill of all members",
        Action::ForceNewCluster { .. } => "forced new cluster",
        Action::RollingRestart { .. } => "rolling restart",
        Action::DowngradeCancel => "canceled downgrade",
        Action::Gofail { .. } => "failpoint",
        Action::PowerLoss(_) => "power loss",
        Action::FlipBit { .. } => "flipped bit",
        Action::CorruptValue { .. } => "corrupted value",
        Action::DiskFault(_) => "disk fault",
        Action::DamageFiles(_) => "damaged file",
        Action::RollBack { .. } => "rollback of files",
        Action::RestoreBackup { .. } => "restore from a backup",
        Action::DelayThreads(_) => "delay of threads",
        Action::Clock(_) => "clock shift",
        other => other.name(),
    }
}

/// Where an armed fault fires, as plain text for a title: "in wal.sync".
pub(super) fn locate_briefly(arm: &Arm) -> String {
    match (arm.stage(), &arm.at) {
        (Some(stage), _) => stage.phrase.to_owned(),
        (None, Some(Place::Symbol { symbol, .. })) => format!("in {}", symbol.join(" or ")),
        (None, Some(Place::Syscall { call, .. })) => format!("in {}", call.join(" or ")),
        (None, None) => format!("at {}", arm.point.as_deref().unwrap_or_default()),
    }
}

/// The step at this index, with what it waits for.
pub(super) fn describe_step(plan: &Plan, index: usize) -> String {
    let step = &plan.steps[index];
    let words = StepWords { plan, index };
    let mut clauses = Vec::new();
    match step.phase {
        StepPhase::Start => clauses.push("before the members start".to_owned()),
        StepPhase::Setup => clauses.push("before the clients start".to_owned()),
        StepPhase::Traffic => {}
    }
    clauses.extend(step.when.as_ref().map(|when| words.event(&when.event)));
    if step.after_us > 0 {
        clauses.push(format!("after {} s", seconds(step.after_us)));
    }
    clauses.push(words.action(&step.action));
    let mut text = reports::capital(&clauses.join(", "));
    if let Some(via) = &step.via {
        let _ = write!(text, ", through {}", words.members(via));
    }
    text.push('.');
    if step.background {
        text += " Continue while that is under way.";
    }
    text
}

fn millis(time_ms: u64) -> String {
    format!("{} s", seconds(time_ms.saturating_mul(1_000)))
}

/// Resolves the names in one step, which refer to earlier steps.
struct StepWords<'a> {
    plan: &'a Plan,
    index: usize,
}

impl StepWords<'_> {
    /// The number of the last earlier step with such an action.
    fn earlier(&self, is_wanted: impl Fn(&Action) -> bool) -> Option<usize> {
        let mut earlier = self.plan.steps[..self.index].iter();
        Some(earlier.rposition(|step| is_wanted(&step.action))? + 1)
    }

    fn fault(&self, name: &str) -> String {
        let number = self.earlier(|action| match action {
            Action::Arm(Arm { fault, .. })
            | Action::DiskFault(DiskFault { fault, .. })
            | Action::DelayThreads(DelayThreads { fault, .. }) => fault == name,
            _ => false,
        });
        match number {
            Some(number) => {
                let noun = name_action(&self.plan.steps[number - 1].action);
                format!("the {noun} of step {number}")
            }
            None => format!("the fault {}", code(name)),
        }
    }

    fn bound(&self, alias: &str) -> String {
        let role = |action: &Action| match action.target() {
            Some(Target::Leader(name)) if name == alias => Some("leader"),
            Some(Target::Follower(name)) if name == alias => Some("follower"),
            _ => None,
        };
        let number = self.earlier(|action| role(action).is_some());
        match number.and_then(|number| Some((number, role(&self.plan.steps[number - 1].action)?))) {
            Some((number, role)) => format!("the {role} of step {number}"),
            None => code(alias),
        }
    }

    fn members(&self, target: &Target) -> String {
        match target {
            Target::Member(name) => code(name),
            Target::AllBut(name) => format!("all members but {}", code(name)),
            Target::All => "all members".into(),
            Target::Leader(_) => "the leader".into(),
            Target::Follower(_) => "a follower".into(),
            Target::Bound(alias) => self.bound(alias),
            Target::AllButBound(alias) => format!("all members but {}", self.bound(alias)),
            Target::Service(name) => format!("the service {}", code(name)),
        }
    }

    fn event(&self, event: &Event) -> String {
        match event {
            Event::Hit { fault } => format!("once {} has taken effect", self.fault(fault)),
            Event::Log { target, text } => {
                format!("once {} logs {}", self.members(target), code(text))
            }
            Event::InFlight { action, target } => {
                format!(
                    "while the {} request to {} is in flight",
                    code(action),
                    self.members(target)
                )
            }
            Event::Leads { target } => format!("once {} leads", self.members(target)),
            Event::Follows { target } => format!("once {} follows a leader", self.members(target)),
            Event::Revision { at_least } => format!("once the revision is {at_least}"),
            Event::Alarm { kind } => format!("once the alarm {} is raised", code(kind)),
            Event::NeedsSnapshot { target } => {
                format!("once {} needs a snapshot to catch up", self.members(target))
            }
            Event::Writes { count: writes } => {
                format!("after {}", count(*writes as usize, "more write"))
            }
        }
    }

    fn action(&self, action: &Action) -> String {
        use Action as A;
        let who = action.target().map(|target| self.members(target));
        let who = who.as_deref().unwrap_or_default();
        match action {
            A::Defragment { .. } => format!("defragment {who}"),
            A::Kill { .. } => format!("kill {who} with SIGKILL"),
            A::Terminate { .. } => format!("shut down {who} with SIGTERM"),
            A::Pause { .. } => format!("pause {who} with SIGSTOP"),
            A::Resume { .. } => format!("resume {who} with SIGCONT"),
            A::Restart {
                wait_ready: true, ..
            } => format!("restart {who}, and wait for a successful read"),
            A::Restart { .. } => format!("restart {who}"),
            A::RollingRestart { .. } => format!("restart {who} with SIGTERM, one at a time"),
            A::PowerCycle { down_ms } => format!(
                "kill all members, and restart them after {}",
                millis(*down_ms)
            ),
            A::ForceNewCluster { .. } => {
                format!("kill all members, and restart only {who}, with `--force-new-cluster`")
            }
            A::Cut(cut) => self.cut(cut, who),
            A::SlowLink(link) => {
                let links = self.links(who, link.to.as_ref(), link.clients);
                let mut text = format!("delay {links} by {} s", seconds(link.slow.delay_us));
                text.extend(
                    link.slow
                        .bytes_per_second
                        .map(|rate| format!(", and limit them to {rate} bytes a second")),
                );
                text
            }
            A::DropConnections(drop) => format!(
                "reset {} once",
                self.links(who, drop.to.as_ref(), drop.clients)
            ),
            A::HealNetwork { .. } => format!("repair the connections of {who}"),
            A::FlapConnections { count } => {
                format!("reset the connections of the member that clients use most, {count} times")
            }
            A::LoseResponse { count: writes, .. } => {
                format!(
                    "drop the responses to {}, and reset their connections",
                    count(*writes as usize, "applied write")
                )
            }
            A::CompactPastWatches => {
                "compact revisions that open watches have not received, and reset their connections"
                    .into()
            }
            A::BlackholeMember { for_ms, clients } => {
                let traffic = if *clients {
                    "all traffic"
                } else {
                    "the peer traffic"
                };
                format!(
                    "drop {traffic} of the member that clients use most, for {}",
                    millis(*for_ms)
                )
            }
            A::ExpireLeases { .. } => "cut all clients off until their leases have expired".into(),
            A::ExpireTokens => "invalidate every auth token".into(),
            A::MemberAdd { name, learner } => {
                let role = if *learner { "learner" } else { "voter" };
                format!("add {} as a {role}, and start it", code(name))
            }
            A::MemberPromote { .. } => format!("promote {who} to a voter"),
            A::MemberRemove { .. } => format!("remove {who} from the cluster"),
            A::MemberUpdate { .. } => format!("add a second peer URL to {who}"),
            A::ReuseAddress { by, .. } => {
                format!("let {} take the name and addresses of {who}", code(by))
            }
            A::MoveLeader { .. } => format!("transfer the leadership to {who}"),
            A::Accounts { count: users } => {
                format!(
                    "create {} with roles, change them, and delete some",
                    count(*users as usize, "user")
                )
            }
            A::GrantPermission { user, prefix } => format!(
                "let {} read and write the prefix {}",
                code(user),
                code(prefix)
            ),
            A::RevokePermission { user, prefix } => format!(
                "revoke the permission of {} on the prefix {}",
                code(user),
                code(prefix)
            ),
            A::AuthDisable => "disable auth".into(),
            A::AuthEnable => "enable auth".into(),
            A::TokenLifetime { .. } => {
                format!("expect a token of {who} to stay valid in use, and to expire when idle")
            }
            A::Puts {
                count: puts,
                prefix,
            } => format!(
                "send {} under the prefix {}",
                count(*puts as usize, "put"),
                code(prefix)
            ),
            A::FillLog { megabytes } => format!(
                "send {} of 1 MB to one key",
                count(*megabytes as usize, "put")
            ),
            A::LeaseChurn {
                count: leases,
                prefix,
            } => format!(
                "grant and revoke {}, each with a key under {}",
                count(*leases as usize, "lease"),
                code(prefix)
            ),
            A::SortedReads {
                count: transactions,
                ..
            } => format!(
                "send {who} {} of one put and a hundred sorted reads of all keys",
                count(*transactions as usize, "transaction")
            ),
            A::Compact { behind, physical } => {
                let how = if *physical { " physically" } else { "" };
                match behind {
                    0 => format!("compact{how} at the current revision"),
                    _ => format!("compact{how} at the current revision minus {behind}"),
                }
            }
            A::Snapshot { .. } => format!("request a snapshot from {who}, and read all of it"),
            A::Inspect { .. } | A::Survey { .. } => {
                format!("query the state, metrics and health of {who}")
            }
            A::AlarmRaise { .. } => format!("raise the NOSPACE alarm for {who}"),
            A::AlarmClear { .. } => format!("clear the alarms of {who}"),
            A::CorruptAlarm { for_ms, .. } => format!(
                "raise the CORRUPT alarm for {who}, and clear it after {}",
                millis(*for_ms)
            ),
            A::UnhelpfulClients(clients) => format!(
                "stall connections and abandon calls to {who} for {}",
                millis(clients.for_ms)
            ),
            A::Swap { store, .. } => {
                format!("let {who} run {} from the next start on", code(store))
            }
            A::Downgrade { store } => format!("enable a downgrade to {}", code(store)),
            A::DowngradeCancel => "enable a downgrade, and cancel it".into(),
            A::WaitClusterVersion => {
                "wait until the cluster version is that of the running release".into()
            }
            A::WaitCaughtUp { .. } => format!("wait for {who} to catch up with the leader"),
            A::CompareMembers { .. } => format!("read the whole state of {who}, and compare it"),
            A::Request(request) => describe_request(request, who),
            A::Expect(expect) => format!("expect {who} {}", describe_condition(&expect.condition)),
            A::Arm(arm) => describe_armed(arm, who),
            A::DelayThreads(delays) => describe_delays(delays, who),
            A::Disarm { fault } => format!("remove {}", self.fault(fault)),
            A::Release { fault } => format!("release {}", self.fault(fault)),
            A::Gofail {
                failpoint, terms, ..
            } if terms.is_empty() => format!("clear the failpoint {} on {who}", code(failpoint)),
            A::Gofail {
                failpoint, terms, ..
            } => format!(
                "set the failpoint {} to {} on {who}",
                code(failpoint),
                code(terms)
            ),
            A::PowerLoss(loss) => {
                let lost = match loss.survival {
                    Survival::SyncedOnly => "all unsynced writes",
                    Survival::Torn => "the unsynced writes from the middle of one on",
                    Survival::Subset => "some unsynced writes",
                };
                format!("cut the power of {who}, which loses {lost}")
            }
            A::DiskFault(fault) => describe_disk_fault(fault, who),
            A::DiskHeal { .. } => format!("repair the disk of {who}"),
            A::DiskSync { .. } => format!("make all files of {who} durable"),
            A::FlipBit { part, .. } => {
                let part = match part {
                    RecordPart::Data => "data",
                    RecordPart::Length => "length",
                };
                format!("flip a bit in the {part} of a WAL record of {who}")
            }
            A::CorruptValue { key, .. } => format!(
                "change the value of {} in the database file of {who}",
                code(key)
            ),
            A::RepairValue { key, .. } => format!(
                "restore the value of {} on {who}, and clear the CORRUPT alarms",
                code(key)
            ),
            A::DamageFiles(damage) => describe_damage(damage, who),
            A::CopyFiles { .. } => format!("copy the data directory of {who}"),
            A::RollBack { .. } => format!("replace the data directory of {who} with its copy"),
            A::Backup { .. } => format!("save a snapshot of {who} as a backup"),
            A::RestoreBackup { .. } => format!("restore {who} from the backup"),
            A::Restore { .. } => {
                format!("take a snapshot of {who}, and restore a new cluster from it")
            }
            A::RestoreOptions { keep_ids, tool } => {
                let ids = if *keep_ids { "the same" } else { "new" };
                let tool = tool.as_deref().map(|tool| format!(", with {}", code(tool)));
                format!(
                    "let later restores use {ids} cluster and member IDs{}",
                    tool.unwrap_or_default()
                )
            }
            A::Clock(clock) => {
                let mut text = format!(
                    "shift the wall clock of {who} by {}",
                    clock_offset(clock.offset_ms)
                );
                if clock.strobe_ms > 0 {
                    let _ = write!(
                        text,
                        " and back every {}, for {}",
                        millis(clock.strobe_ms),
                        millis(clock.for_ms)
                    );
                }
                text
            }
            A::Heal => "undo all faults, and wait until every member serves".into(),
            A::ClientsPause => "pause the clients".into(),
            A::ClientsResume => "resume the clients".into(),
            A::Sleep => "continue".into(),
        }
    }

    fn links(&self, who: &str, to: Option<&Target>, clients: Clients) -> String {
        let peers = to.map_or_else(|| "the peers".to_owned(), |to| self.members(to));
        match clients {
            Clients::Spared => format!("the connections between {who} and {peers}"),
            Clients::Also => format!("the connections of {who} with {peers} and with clients"),
            Clients::Only => format!("the connections between {who} and clients"),
        }
    }

    fn cut(&self, cut: &Cut, who: &str) -> String {
        let links = match cut.shape {
            Shape::Isolate => self.links(who, cut.to.as_ref(), cut.clients),
            Shape::OneWay => format!(
                "{}, outgoing only",
                self.links(who, cut.to.as_ref(), cut.clients)
            ),
            Shape::Halves => {
                format!("the connections between a minority with {who} and the majority")
            }
            Shape::Bridge => format!(
                "the connections between two halves of the cluster, which both still reach {who}"
            ),
            Shape::Ring => "connections so that each member reaches a different majority".into(),
        };
        let how = match cut.how {
            How::Reset => "resets",
            How::Blackhole => "traffic stalls",
            How::Lossy => "traffic is lost",
        };
        format!("cut {links} ({how})")
    }
}

fn describe_armed(arm: &Arm, who: &str) -> String {
    let mut place = match &arm.at {
        Some(Place::Symbol { symbol, edge }) => {
            let verb = match edge {
                Edge::Entry => "enters",
                Edge::Return => "returns from",
            };
            format!("{verb} {}", code(&symbol.join(" or ")))
        }
        Some(Place::Syscall { call, path, edge }) => {
            let verb = match edge {
                Edge::Entry => "calls",
                Edge::Return => "returns from",
            };
            let path = path.as_deref().map(|path| format!(" on {}", code(path)));
            format!(
                "{verb} {}{}",
                code(&call.join(" or ")),
                path.unwrap_or_default()
            )
        }
        None => format!(
            "reaches the failpoint {}",
            code(arm.point.as_deref().unwrap_or_default())
        ),
    };
    place.extend(
        arm.called_from
            .as_deref()
            .map(|caller| format!(" under {}", code(caller))),
    );
    let mut details: Vec<_> = arm
        .stage()
        .map(|stage| stage.phrase.to_owned())
        .into_iter()
        .collect();
    if arm.hit > 1 {
        details.push(format!("from hit {} on", arm.hit));
    }
    match arm.times {
        0 => details.push("every time".into()),
        1 => {}
        times => details.push(format!("{times} times")),
    }
    if arm.at.is_some() {
        details.extend(
            arm.point
                .as_deref()
                .map(|point| format!("in a gofail build, at {}", code(point))),
        );
    }
    if !details.is_empty() {
        let _ = write!(place, " ({})", details.join("; "));
    }
    let effect = match &arm.act {
        Act::Kill => "kill the member with SIGKILL".into(),
        Act::Hold { for_ms } => format!("hold that thread for up to {}", millis(*for_ms)),
        Act::Skip { .. } => "skip the call. This changes the store's logic, so the failure may not be a bug of the store".into(),
        Act::Report => "only note that".into(),
        Act::Fail { errno } => format!("fail the call with {}", code(errno)),
        Act::Short { bytes, errno } => format!("write only {bytes} bytes, and end the next write with {}", code(errno)),
    };
    format!("set a breakpoint on {who}: when a thread {place}, {effect}")
}

fn describe_delays(delays: &DelayThreads, who: &str) -> String {
    let place = if !delays.lines.is_empty() {
        format!("at {}", code_list(&delays.lines))
    } else if delays.covers_all_code() {
        "wherever goroutines synchronise".into()
    } else {
        format!("in {}", code_list(&delays.functions))
    };
    format!(
        "begin to hold threads of {who} for up to {} ms, as a busy machine can, {place}",
        delays.up_to_ms
    )
}

fn describe_request(step: &RequestStep, who: &str) -> String {
    let json = |fields: &toml::Table| code(&serde_json::json!(fields).to_string());
    let requests = match &step.call {
        Some(call) => format!("{} with {}", code(&call.method), json(&call.request)),
        None => and(step.send.iter().map(|request| code(request.name()))),
    };
    let user = match step.user.as_deref() {
        None => String::new(),
        Some("") => " without a login".into(),
        Some(user) => format!(" as {}", code(user)),
    };
    let result = match (&step.rejected, step.no_success_ms, &step.call) {
        (Some(error), ..) => format!("the error {}", code(error)),
        (_, Some(time_ms), _) => format!("no success for {}", millis(time_ms)),
        (.., Some(call)) if !call.response.is_empty() => {
            format!("a response with {}", json(&call.response))
        }
        _ => "success".into(),
    };
    format!("send {requests} to {who}{user}, and expect {result}")
}

fn describe_condition(condition: &Condition) -> String {
    match condition {
        Condition::Page {
            path,
            status,
            contains,
        } if contains.is_empty() => format!("to respond to {} with status {status}", code(path)),
        Condition::Page {
            path,
            status,
            contains,
        } => format!(
            "to respond to {} with status {status} and {}",
            code(path),
            code(contains)
        ),
        Condition::Metric {
            name,
            min,
            max: None,
        } => format!("to report at least {min} for {}", code(name)),
        Condition::Metric {
            name,
            min,
            max: Some(max),
        } => format!("to report {min} to {max} for {}", code(name)),
        Condition::Log { text } => format!("to log {}", code(text)),
        Condition::NoLog { text } => format!("not to log {}", code(text)),
        Condition::Exited => "to exit".into(),
        Condition::Running => "to be running".into(),
    }
}

fn describe_disk_fault(fault: &DiskFault, who: &str) -> String {
    let files = format!("{} on {who}", code(&fault.rule.paths));
    match &fault.rule.kind {
        Effect::Eio { op } => {
            let operations = match op {
                Op::Read => "reads",
                Op::Write => "writes",
                Op::Fsync => "syncs",
                Op::Name => "directory operations",
            };
            format!("let {operations} of {files} fail with EIO")
        }
        Effect::Enospc { bytes } => {
            format!("let writes to {files} fail with ENOSPC once the disk holds {bytes} bytes")
        }
        Effect::SlowFsync { for_ms } => format!("delay syncs of {files} by {}", millis(*for_ms)),
        Effect::BitFlip { every, .. } => {
            format!("let reads of {files} return a flipped bit in every {every} bytes")
        }
    }
}

fn describe_damage(damage: &DamageFiles, who: &str) -> String {
    let choice = match damage.files {
        FileChoice::All => "every",
        FileChoice::First => "the first",
        FileChoice::Last => "the last",
    };
    let file = format!("{choice} file {} of {who}", code(&damage.paths));
    let at = damage.at;
    match damage.how {
        Damage::Remove => format!("remove {file}"),
        Damage::Truncate => format!("truncate {file} to {at} %"),
        Damage::Flip => format!("flip a bit at {at} % of {file}"),
        Damage::Zero => format!("zero 4 KiB at {at} % of {file}"),
    }
}
