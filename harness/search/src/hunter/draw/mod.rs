//! Generates request sequences from etcd's protobuf descriptors.
//!
//! Requests therefore cover every call and field. These inputs are never generated:
//!
//! - flags for discovery, tracing, log files, the v2 API and connections;
//! - requests to the JSON gateway and the HTTP endpoints;
//! - a second watch on one stream, which the scenario `watch-starved` covers.
//!
//! Random choices rarely produce a snapshot from the leader combined with auth, watches or defragmentation, an expiring
//! lease, a slow watcher that falls behind a compaction, or a user who reads forbidden data through a transaction or
//! lease. Generation is not guided by code coverage, which gave no measured benefit.

mod fields;
mod follow;
mod kubernetes;

use std::collections::{BTreeMap, VecDeque};

use client::calls::{Call, GrpcService};
use client::rpc::Credentials;
use scenarios::stores::Feature;
use scenarios::stream::Stream;
use serde_json::{Value, json};

use runner::judging::{state, twin};
use runner::run::requests::avoid::is_recorded;
use runner::run::requests::support::Support;
use runner::sequence::{Fault, Line, Sequence, Setup, Twin, base64};

/// The names of the generated users and roles; the first of each is root.
const USERS: [&str; 3] = ["root", "alice", "bob"];
const ROLES: [&str; 3] = ["root", "reader", "writer"];

/// The number of distinct keys that two thirds of all sequences use. The other sequences use 30.
const FEW_KEYS: usize = 8;

/// The first member's peer URL, which no other member may use.
const TAKEN_URL: &str = "http://127.0.0.1:$peer1";

const LEASES: [i64; 3] = [101, 102, 103];

/// Optional flags, with the percentage of clusters that get them. Flags in one row are set together.
const FLAGS: &[(&str, u64)] = &[
    ("--feature-gates=InitialCorruptCheck=true", 6),
    (
        "--feature-gates=CompactHashCheck=true --compact-hash-check-time=100ms",
        6,
    ),
    ("--corrupt-check-time=300ms", 4),
    ("--downgrade-check-time=100ms", 6),
    ("--feature-gates=LeaseCheckpoint=true", 3),
    (
        "--feature-gates=LeaseCheckpoint=true --feature-gates=LeaseCheckpointPersist=true",
        3,
    ),
    ("--feature-gates=StopGRPCServiceOnDefrag=true", 4),
    ("--feature-gates=TxnModeWriteWithSharedBuffer=false", 6),
    ("--feature-gates=FastLeaseKeepAlive=false", 6),
    ("--feature-gates=PriorityRequest=true", 6),
    ("--backend-bbolt-freelist-type=array", 4),
    ("--bootstrap-defrag-threshold-megabytes=1", 6),
    ("--watch-progress-notify-interval=100ms", 10),
    // Sends every request through the code that formats, logs or counts it.
    (
        "--warning-apply-duration=1ns --warning-unary-request-duration=1ns",
        4,
    ),
    ("--log-level=debug --metrics=extensive", 3),
    ("--max-learners=2", 6),
    ("--initial-election-tick-advance=false", 4),
    ("--compaction-sleep-interval=1ms", 6),
    (COMPACT_SLOWLY, 20),
    ("--quota-backend-bytes=4194304", 8),
    ("--max-txn-ops=4", 6),
    ("--pre-vote=false", 6),
    ("--auth-token-ttl=1", 6),
    ("--max-request-bytes=4000", 4),
    (COMMIT_AT_ONCE, 30),
    (COMMIT_LATE, 30),
];

/// A flag that lets a member join in a cluster's first five seconds. A single-member cluster does not get it, because
/// the flag would also allow removing the only member.
const JOIN_AT_ONCE: &str = "--strict-reconfig-check=false";

/// A flag that slows compaction down, so that a crash can interrupt it.
const COMPACT_SLOWLY: &str = "--compaction-batch-limit=1";

/// A flag that practically disables periodic commits, so that after a crash the database is as the last forced commit
/// left it.
const COMMIT_LATE: &str = "--backend-batch-interval=10s";

/// A flag that commits every write, so that a restarted member uses its saved state instead of replaying the WAL.
const COMMIT_AT_ONCE: &str = "--backend-batch-limit=1";

/// Relative frequencies of calls. Unlisted calls have weight 2.
const WEIGHTS: &[(Call, u64)] = &[
    (Call::Txn, 60),
    (Call::Put, 70),
    (Call::Range, 30),
    (Call::DeleteRange, 12),
    (Call::Compact, 8),
    (Call::RangeStream, 6),
    (Call::Watch, 10),
    (Call::LeaseGrant, 8),
    (Call::LeaseRevoke, 5),
    (Call::LeaseTimeToLive, 4),
    (Call::LeaseKeepAlive, 4),
    (Call::Alarm, 3),
    (Call::Defragment, 3),
    (Call::Snapshot, 1),
    (Call::AuthDisable, 1),
    (Call::MemberRemove, 1),
    (Call::MemberAdd, 1),
];

/// A low `--snapshot-count`, so that a member that was unavailable needs a snapshot to catch up.
const SNAPSHOT_COUNT: u64 = 20;
const CATCH_UP: &str = "--snapshot-catchup-entries=5";

/// Services that a sequence may focus on, since their bugs need many requests to the same service.
const FOCUS: [GrpcService; 5] = {
    use GrpcService::*;
    [KV, Watch, Lease, Auth, Maintenance]
};

/// The number of half-second waits in a session that tests lease expiry. Their total exceeds the TTL of a short lease.
const WAITS: usize = 16;

/// The maximum number of candidates generated per request in the sequence.
const DRAWS_MAX: usize = 10;

struct Generator {
    stream: Stream,
    keys: Vec<String>,
    /// The index of the hot key, which most requests use.
    first: usize,
    setup: Setup,
    /// Whether the store supports only the transactions that Kubernetes sends.
    kubernetes_only: bool,
    members: u32,
    /// The member that most recently recovered or joined.
    back: Option<u32>,
    /// The service that this sequence favours, if any.
    focus: Option<GrpcService>,
    /// Whether the sequence uses short leases and waits for them to expire.
    waits: bool,
    on_hot_key: bool,
    /// The number of values generated so far, which makes each one unique.
    values: u64,
    /// Whether the current request may have unusual values that no real client sends.
    unusual: bool,
    /// Three percentages: requests that have unusual values, key choices that pick the hot key, and transactions that
    /// use only the hot key.
    unusual_share: u64,
    first_share: u64,
    hot_txn_share: u64,
    /// The probability of each optional field in this sequence, in percent.
    shares: BTreeMap<String, u64>,
}

/// Generates the cluster for a seed: usually one member and one client, so that every response can be checked.
pub(crate) fn setup(seed: u64, mixed: Option<&str>) -> Setup {
    let mut stream = Stream::new(seed, "hunt/setup");
    let mut per_cent = |chance| stream.below(100) < chance;
    let several = mixed.is_some() || per_cent(25);
    let clients = if per_cent(25) { 8 } else { 1 };
    let mut setup = Setup {
        mixed: mixed.map(str::to_owned),
        ..Setup::of(if several { 3 } else { 1 }, clients)
    };
    for (flags, chance) in FLAGS {
        if per_cent(*chance) {
            setup.flags.extend(flags.split(' ').map(str::to_owned));
        }
    }
    if several && per_cent(40) {
        setup.flags.push(JOIN_AT_ONCE.to_owned());
    }
    if per_cent(if several { 65 } else { 25 }) {
        setup.snapshot_count = Some(SNAPSHOT_COUNT);
        setup.flags.push(CATCH_UP.to_owned());
    }
    setup
}

/// Generates the cluster setup for a sequence that runs twice so that the responses can be compared. The second run
/// uses the `other` store, if there is one.
pub(crate) fn twins(seed: u64, other: Option<&str>) -> Setup {
    let mut stream = Stream::new(seed, "hunt/twin");
    let own = [
        Twin::InTxn,
        Twin::InNestedTxn,
        Twin::Restarted,
        Twin::WithoutRefused,
        Twin::EmptyFields,
    ];
    let own = own[stream.below(own.len() as u64) as usize].clone();
    let commits = own == Twin::Restarted && stream.below(2) == 0;
    Setup {
        flags: Vec::from_iter(commits.then(|| COMMIT_AT_ONCE.into())),
        twin: Some(other.map_or(own, |store| Twin::Store(store.into()))),
        ..Setup::of(1, 1)
    }
}

/// Generates the requests and faults for a seed, omitting `unwanted` lines and whatever the store does not support.
pub(crate) fn sequence(
    support: &Support,
    seed: u64,
    setup: Setup,
    requests: usize,
    unwanted: impl Fn(&Line) -> bool,
) -> Sequence {
    let mut stream = Stream::new(seed, "hunt/requests");
    let keys = if stream.below(3) == 0 {
        30
    } else {
        FEW_KEYS as u64
    };
    let focus = FOCUS
        .get(stream.below(FOCUS.len() as u64 + 1) as usize)
        .copied();
    let mut one_of = |values: [u64; 4]| values[stream.below(4) as usize];
    let (unusual_share, first_share) = (one_of([0, 5, 10, 25]), one_of([25, 25, 50, 75]));
    let fault_every = one_of([50, 100, 100, 300]);
    let hot_txn_share = one_of([0, 25, 50, 75]);
    let mut generator = Generator {
        waits: focus == Some(GrpcService::Lease)
            && stream.below(3) != 0
            && support.has_call(Call::LeaseLeases),
        focus,
        first: stream.below(keys - 1) as usize,
        stream,
        keys: (0..keys).map(|number| format!("k{number:02}")).collect(),
        members: setup.members,
        back: None,
        setup,
        kubernetes_only: support.lacks(Feature::Txn),
        on_hot_key: false,
        values: 0,
        unusual: false,
        unusual_share: if support.lacks(Feature::Validation) {
            0
        } else {
            unusual_share
        },
        first_share,
        hot_txn_share,
        shares: BTreeMap::new(),
    };
    let is_twin = generator.setup.twin.is_some();
    generator.waits &= !is_twin;
    // With several clients, it is unknown which compactions are valid.
    let may_compact = generator.setup.clients == 1 || !support.lacks(Feature::Validation);
    let unwanted = |line: &Line| {
        support.fit(line).is_none_or(|line| {
            unwanted(&line)
                || is_twin && !(twin::is_repeatable(&line) && support.is_comparable(&line))
                || line.is_call(Call::Compact) && !may_compact
        })
    };
    let mut lines = generator.first_lines();
    lines.retain(|line| !unwanted(line));
    let calls = generator.some_calls();
    let sum: u64 = calls.iter().map(|(_, weight)| weight).sum();
    // Lines scheduled for a later position, and lines that are due now.
    let mut later: BTreeMap<usize, Vec<Line>> = BTreeMap::new();
    let mut next = VecDeque::new();
    // Writes that cannot be recorded go last, because later responses could not be checked.
    let mut last = Vec::new();
    if generator.waits {
        let places = (1..=WAITS).map(|number| number * requests / (WAITS + 1));
        later.extend(places.map(|at| (at, vec![Line::of_fault(Fault::Wait, 1)])));
    }
    for _ in 0..requests * DRAWS_MAX {
        if lines.len() >= requests {
            break;
        }
        if next.is_empty()
            && let Some(due) = later.first_entry().filter(|due| *due.key() <= lines.len())
        {
            next.extend(due.remove());
        }
        let is_drawn = next.is_empty();
        let line = match next.pop_front() {
            Some(line) => line,
            None => match generator.any_of(&calls, sum) {
                Some(call) => generator.line(call),
                None => break,
            },
        };
        if unwanted(&line) {
            continue;
        }
        // A single client would wait for itself, and its timeout would prevent later comparisons of state.
        let may_block =
            generator.setup.clients == 1 && line.call().is_some_and(Call::is_lock_or_election);
        if may_block || !is_recorded(&line) {
            let elected = line
                .is_call(Call::Campaign)
                .then(|| generator.about_elected(&line));
            last.push(line);
            last.extend(elected.into_iter().flatten().filter(|line| !unwanted(line)));
            continue;
        }
        let mut follow = generator.follow(&line);
        if is_drawn && generator.one_in(fault_every) {
            follow.extend(generator.faults());
        }
        generator.passed(&line);
        lines.push(line);
        let (soon, rest): (Vec<_>, Vec<_>) = follow.into_iter().partition(|(after, _)| *after == 0);
        for (_, line) in soon.into_iter().rev() {
            next.push_front(line);
        }
        for (after, line) in rest {
            later.entry(lines.len() + after).or_default().push(line);
        }
    }
    lines.extend(last);
    if is_twin {
        let queries = state::queries().map(|(call, request)| Line::new(call, request));
        lines.extend(queries.into_iter().filter(|line| !unwanted(line)));
    }
    let mut sequence = Sequence {
        setup: generator.setup,
        lines,
    };
    support.fit_sequence(&mut sequence);
    // An unwanted join leaves behind the lines that were scheduled for the new member.
    sequence.drop_absent();
    sequence
}

impl Generator {
    fn one_in(&mut self, times: u64) -> bool {
        self.stream.below(times) == 0
    }

    fn per_cent(&mut self, chance: u64) -> bool {
        self.stream.below(100) < chance
    }

    fn pick<'a, T: ?Sized>(&mut self, from: &[&'a T]) -> &'a T {
        from[self.stream.below(from.len() as u64) as usize]
    }

    fn member(&mut self) -> u32 {
        let any = 1 + self.stream.below(u64::from(self.members)) as u32;
        let is_back = self.per_cent(40);
        self.back.filter(|_| is_back).unwrap_or(any)
    }

    fn any_of(&mut self, calls: &[(Call, u64)], sum: u64) -> Option<Call> {
        let mut at = self.stream.below(sum);
        let drawn = calls.iter().find(|(_, weight)| {
            let here = at < *weight;
            at = at.wrapping_sub(*weight);
            here
        });
        drawn.map(|(call, _)| *call)
    }

    /// If this line of the sequence makes a member join or recover, remembers that member.
    fn passed(&mut self, line: &Line) {
        match line.fault() {
            Some(Fault::Join) => {
                self.members = line.member;
                self.back = Some(line.member);
            }
            Some(Fault::Heal) => self.back = Some(line.member),
            _ => {}
        }
    }

    fn weight(&self, call: Call) -> u64 {
        let listed = WEIGHTS.iter().find(|(of, _)| *of == call);
        let weight = listed.map_or(2, |(_, weight)| *weight);
        // There are many other calls of the auth service.
        let times = if self.focus == Some(GrpcService::Auth) {
            2
        } else {
            5
        };
        if self.focus == Some(call.service()) {
            times * weight
        } else {
            weight
        }
    }

    /// Setup requests, without which most others would be rejected: keys, leases, and sometimes users and roles.
    fn first_lines(&mut self) -> Vec<Line> {
        let mut lines = Vec::new();
        for id in &LEASES[..2] {
            let grant = json!({"ID": id.to_string(), "TTL": self.ttl()});
            lines.push(Line::new(Call::LeaseGrant, grant));
        }
        for number in 0..5 {
            let mut put = json!({"key": base64(&self.keys[number]), "value": self.value()});
            if number == 0 {
                put["lease"] = LEASES[0].to_string().into();
            }
            lines.push(Line::new(Call::Put, put));
        }
        if self.focus == Some(GrpcService::Auth) || self.per_cent(20) {
            self.accounts(&mut lines);
        }
        lines
    }

    fn accounts(&mut self, lines: &mut Vec<Line>) {
        for (user, role) in USERS.into_iter().zip(ROLES) {
            let password = Credentials::of(user).password().to_owned();
            lines.push(Line::new(Call::RoleAdd, json!({"name": role})));
            if role != "root" {
                let access = match role {
                    "reader" => "READ",
                    _ => self.pick(&["READWRITE", "WRITE"]),
                };
                let (from, to) = if self.one_in(2) {
                    self.span()
                } else {
                    (base64(&self.keys[1]), base64(&self.keys[6]))
                };
                let permission = json!({"permType": access, "key": from, "rangeEnd": to});
                let grant = json!({"name": role, "perm": permission});
                lines.push(Line::new(Call::RoleGrantPermission, grant));
            }
            let add = json!({"name": user, "password": password});
            lines.push(Line::new(Call::UserAdd, add));
            let grant = json!({"user": user, "role": role});
            lines.push(Line::new(Call::UserGrantRole, grant));
        }
        let chance = if self.focus == Some(GrpcService::Auth) {
            90
        } else {
            60
        };
        if self.per_cent(chance) {
            lines.push(Line::new(Call::AuthEnable, Value::Null));
        }
    }

    /// Chooses the gRPC methods that this sequence uses, with their weights. A random subset is omitted, so that the
    /// rest are called often enough to reach deeper states.
    fn some_calls(&mut self) -> Vec<(Call, u64)> {
        let mut some = Vec::new();
        let locks = self.per_cent(20);
        for &call in Call::ALL {
            let dropped = self.per_cent(25) && !matches!(call, Call::Put | Call::Txn);
            if !dropped && (locks || !call.is_lock_or_election()) {
                some.push((call, self.weight(call)));
            }
        }
        some
    }

    fn line(&mut self, call: Call) -> Line {
        self.unusual = self.per_cent(self.unusual_share);
        let input = call.input();
        let request = match call {
            Call::Watch if !self.unusual => {
                let create = input
                    .get_field_by_name("create_request")
                    .map(|field| self.field(&field, &input, 0));
                json!({"createRequest": create})
            }
            Call::Txn if self.kubernetes_only => self.kubernetes_txn(),
            // All operations use one key, so each depends on the one before it.
            Call::Txn if !self.on_hot_key && self.per_cent(self.hot_txn_share) => {
                self.on_hot_key = true;
                let txn = self.message(&input, 0);
                self.on_hot_key = false;
                txn
            }
            _ => self.message(&input, 0),
        };
        let others = if self.focus == Some(GrpcService::Auth) {
            60
        } else {
            25
        };
        let user = self.per_cent(others).then(|| {
            let user = self.pick(&["alice", "bob", ""]);
            user.to_owned()
        });
        Line {
            member: self.member(),
            user,
            ..Line::new(call, request)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_reflect::MessageDescriptor;
    use runner::sequence::Placeholders;

    use super::*;

    #[test]
    #[ignore = "slow"]
    fn every_call_and_field_is_generated_and_can_be_encoded() {
        let names = Placeholders::any();
        let mut drawn = BTreeSet::new();
        for seed in 0..120 {
            for line in sequence(&Support::default(), seed, Setup::of(1, 1), 300, |_| false).lines {
                let Some(call) = line.call() else { continue };
                let request = names.fill(&line.request);
                if let Err(error) = call.encode(&request) {
                    panic!("{error}: {request}");
                }
                each_field(&call.input(), &line.request, &mut drawn);
            }
        }
        let mut all = BTreeSet::new();
        let mut left = Vec::from_iter(Call::ALL.iter().map(|call| call.input()));
        while let Some(message) = left.pop() {
            for field in message.fields() {
                if all.insert(field.full_name().to_owned()) {
                    left.extend(field.kind().as_message().cloned());
                }
            }
        }
        let lacking = Vec::from_iter(all.difference(&drawn));
        assert!(lacking.is_empty(), "never drawn: {lacking:?}");
    }

    fn each_field(message: &MessageDescriptor, value: &Value, drawn: &mut BTreeSet<String>) {
        for item in value.as_array().into_iter().flatten() {
            each_field(message, item, drawn);
        }
        for (name, value) in value.as_object().into_iter().flatten() {
            let field = message.get_field_by_json_name(name).unwrap();
            drawn.insert(field.full_name().to_owned());
            if let Some(inner) = field.kind().as_message() {
                each_field(inner, value, drawn);
            }
        }
    }

    #[test]
    fn without_faults_only_the_first_member_is_used() {
        for seed in 0..30 {
            let lines = sequence(&Support::default(), seed, Setup::of(1, 1), 300, |line| {
                line.fault().is_some()
            })
            .lines;
            assert!(
                lines
                    .iter()
                    .all(|line| line.fault().is_none() && line.member == 1)
            );
        }
    }

    /// Callers omit joins and partitions, and shrinking removes any line.
    #[test]
    fn every_generated_or_shrunk_sequence_is_read_back() {
        let assert_read_back = |sequence: &Sequence, seed: u64| {
            let read = Sequence::parse(&format!("seed {seed}"), &sequence.text());
            assert_eq!(&read.unwrap(), sequence, "seed {seed}");
        };
        let has_met_absent_member = std::cell::Cell::new(false);
        for seed in 0..48 {
            let mut stream = Stream::new(seed, "test");
            let cluster = match stream.below(6) {
                0 => twins(seed, None),
                1 => setup(seed, Some("embedded")),
                _ => setup(seed, None),
            };
            let omitted = [Fault::Join, Fault::Join, Fault::Join, Fault::Cut][seed as usize % 4];
            let members = cluster.members;
            let is_twin = cluster.twin.is_some();
            let unwanted = |line: &Line| {
                let is_omitted = line.fault() == Some(omitted);
                if omitted == Fault::Join && !is_omitted && !is_twin && line.member > members {
                    has_met_absent_member.set(true);
                }
                is_omitted
            };
            let mut generated = sequence(&Support::default(), seed, cluster, 200, unwanted);
            assert_read_back(&generated, seed);
            if let Some(twin) = &generated.setup.twin {
                assert_read_back(&twin.of(&generated, &BTreeMap::new()).0, seed);
            }
            if seed % 15 == 0 {
                generated.lines.truncate(30);
                let until = std::time::Instant::now() + std::time::Duration::from_secs(600);
                let reproduces = |candidate: &Sequence| {
                    assert_read_back(candidate, seed);
                    Ok(stream.below(4) == 0)
                };
                crate::hunter::shrink::shrink(generated, until, reproduces).unwrap();
            }
        }
        assert!(has_met_absent_member.get(), "no seed omits a needed join");
    }

    /// A read before the heal would not show whether the member caught up.
    #[test]
    fn member_is_read_after_it_is_healed() {
        let lines = (0..40).flat_map(|seed| {
            sequence(&Support::default(), seed, Setup::of(3, 1), 300, |_| false).lines
        });
        let lines: Vec<_> = lines.collect();
        let healed = lines
            .windows(2)
            .filter(|two| two[0].fault() == Some(Fault::Heal));
        let (all, asked) = healed.fold((0, 0), |(all, asked), two| {
            let read = Line::new(Call::Range, runner::sequence::all_keys());
            let member = two[0].member;
            (
                all + 1,
                asked + usize::from(two[1] == Line { member, ..read }),
            )
        });
        assert!(all > 10 && asked * 10 > all * 9, "{asked} of {all}");
    }

    #[test]
    fn a_seed_gives_one_sequence() {
        let drawn = |seed| sequence(&Support::default(), seed, Setup::of(1, 1), 50, |_| false);
        assert_eq!(drawn(7), drawn(7));
        assert_ne!(drawn(7), drawn(8));
    }
}
