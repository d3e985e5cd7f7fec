//! Synthetic runs. A small simulated store keeps the responses consistent, except for the injected
//! bug. The runs are deterministic, so that snapshots are stable.
#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test and the example uses a part"
)]

mod end;
mod judged;
mod planned;
mod store;

use checker::history::{
    Asked, ClockPair, ErrorOrigin, FaultPhase, FaultRecord, Invoke, MaintenanceRequest, MemberInfo,
    ObservationRecord, Outcome, Phase, ProcessEvent, ProcessEventKind, Purpose, PutRequest,
    RangeRequest, ReadError, Record, Request, Return,
};
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::Judgement;
use reports::{Report, Story};
use scenarios::plan::{Note, Plan};

use store::{Dice, Store};

pub const MS: u64 = 1_000_000;
pub const TRAFFIC: u64 = 900 * MS;
pub const DEFRAG: u64 = 5_200 * MS;
pub const KILL: u64 = 5_262 * MS;
pub const BACK: u64 = 6_410 * MS;
/// How many revisions m2 is ahead after its restart.
const AHEAD: i64 = 3;

/// Everything a [`Report`] borrows.
pub struct Made {
    pub plan: Plan,
    pub recorded: Recorded,
    pub judgement: Judgement,
    pub dir: String,
}

impl Made {
    pub fn html(&self) -> String {
        self.html_with(&reports::MemberFiles::default())
    }

    pub fn html_with(&self, files: &reports::MemberFiles) -> String {
        self.reported(|report| page(report, &Story::of(report), files))
    }

    pub fn text(&self) -> String {
        self.reported(|report| reports::witness_text(report, &Story::of(report)))
    }

    fn reported(&self, notify: impl Fn(&Report<'_>) -> String) -> String {
        notify(&Report {
            plan: &self.plan,
            run: &Run::of(&self.recorded, About::default()),
            judgement: &self.judgement,
            dir: &self.dir,
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub clients: u32,
    /// Mean pause of a client between two requests.
    pub pause: u64,
    pub broken: bool,
    /// When clients stop.
    pub until: u64,
    /// The recording ends here.
    pub cut: Option<u64>,
    pub padding: usize,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            clients: 9,
            pause: 34 * MS,
            broken: true,
            until: 9_000 * MS,
            cut: None,
            padding: 0,
        }
    }
}

/// A defragmentation killed half-way on 3.5.1: m2 comes back three revisions ahead.
pub fn defrag_crash() -> Made {
    make(Shape::default())
}

/// The same run on a fixed release.
pub fn holds() -> Made {
    make(Shape {
        broken: false,
        clients: 12,
        ..Shape::default()
    })
}

/// The harness was killed while m2 was down.
pub fn partial() -> Made {
    make(Shape {
        broken: false,
        cut: Some(5_700 * MS),
        ..Shape::default()
    })
}

/// The same run with 2,000 requests per second, and at least `operations` requests.
pub fn long(operations: usize) -> Made {
    make(Shape {
        clients: 40,
        pause: MS,
        until: TRAFFIC + 500 * MS + operations as u64 * MS * 11 / 20,
        ..Shape::default()
    })
}

/// Text that a browser or a terminal would interpret if it were not escaped.
pub const HOSTILE: &str =
    "</script><script>alert(1)</script><!--<img src=x onerror=alert(2)>&\u{2028}\u{1b}[31m";

/// A run with [`HOSTILE`] in every text field, and one value of 10 MB.
pub fn hostile() -> Made {
    let mut made = defrag_crash();
    let mut values =
        std::iter::once(HOSTILE.repeat(130_000)).chain(std::iter::repeat(HOSTILE.into()));
    for record in &mut made.recorded.history.list {
        match record {
            Record::Invoke(invoke) => {
                invoke.user = Some(HOSTILE.into());
                if let Request::Put(put) = &mut invoke.request {
                    put.value = values.next().unwrap_or_default().as_str().into();
                }
            }
            Record::Return(returned) if returned.id % 7 == 0 => {
                returned.outcome = Outcome::Error {
                    code: 2,
                    message: HOSTILE.into(),
                    origin: ErrorOrigin::Server,
                };
            }
            _ => {}
        }
    }
    for record in &mut made.recorded.observations.list {
        if let ObservationRecord::Process(event) = record {
            event.planned = false;
            event.last_lines = vec![HOSTILE.repeat(1_000), "goroutine 1 [running]:".into()];
        }
    }
    let check = &mut made.judgement.checks[0];
    check.summary = HOSTILE.into();
    check.findings[0].title = HOSTILE.into();
    check.findings[0].explanation = vec![HOSTILE.repeat(100)];
    check.findings[0].keys = vec![HOSTILE.into()];
    made.plan.title = HOSTILE.into();
    made.plan.issue = "javascript:alert(3)".into();
    made.plan.notes.push(Note::chosen(HOSTILE, HOSTILE));
    made.dir = HOSTILE.into();
    made
}

pub fn make(shape: Shape) -> Made {
    let history = traffic(shape);
    let mut observations = end::observations(shape, &history);
    let mut faults = faults();
    let mut history = history;
    if let Some(cut) = shape.cut {
        history.retain(|record| time(record) <= cut);
        faults.retain(|record| !matches!(record, FaultRecord::Fault { at, .. } if *at > cut));
        observations.retain(|record| observed(record) <= cut);
    }
    let plan = planned::plan(shape);
    let judgement = judged::judgement(shape, &history, &observations);
    let trouble = |why| shape.cut.map(|_| ReadError::Early { why });
    let no_footer = "no footer: the run did not end in order";
    let recorded = Recorded {
        history: Records {
            list: history,
            trouble: trouble("the last line is cut short"),
            mark: None,
        },
        faults: Records {
            list: faults,
            trouble: trouble(no_footer),
            mark: None,
        },
        observations: Records {
            list: observations,
            trouble: trouble(no_footer),
            mark: None,
        },
        started_unix_ns: Some(clock().wall_unix_ns),
    };
    let dir = "runs/defrag-crash/20261122T101112.345Z-4711-20817".into();
    Made {
        plan,
        recorded,
        judgement,
        dir,
    }
}

fn time(record: &Record) -> u64 {
    match record {
        Record::Invoke(invoke) => invoke.at,
        Record::Return(returned) => returned.at,
        Record::Watch(delivery) => delivery.at,
        Record::Header(_) | Record::Footer(_) => 0,
    }
}

fn observed(record: &ObservationRecord) -> u64 {
    match record {
        ObservationRecord::Asked(asked) => asked.until,
        ObservationRecord::Process(event) => event.at,
        ObservationRecord::Phase { at, .. }
        | ObservationRecord::Membership { at, .. }
        | ObservationRecord::Note { at, .. } => *at,
        _ => 0,
    }
}

pub fn member_of(client: u32) -> String {
    format!("m{}", (client - 1) % 3 + 1)
}

fn traffic(shape: Shape) -> Vec<Record> {
    let mut dice = Dice(4_711);
    let mut store = Store::new(shape.padding);
    let mut next: Vec<u64> = (0..shape.clients)
        .map(|client| TRAFFIC + u64::from(client) * 3 * MS)
        .collect();
    let mut timed: Vec<(u64, Record)> = Vec::new();
    let mut id = 0;
    loop {
        let (slot, &at) = next.iter().enumerate().min_by_key(|(_, at)| **at).unwrap();
        if at > shape.until {
            break;
        }
        let client = u32::try_from(slot).unwrap() + 1;
        let member = member_of(client);
        let request = store.draw(&mut dice, id);
        let (until, outcome) = answer(shape, &mut store, &mut dice, at, &member, &request);
        let user = None;
        timed.push((
            at,
            Record::Invoke(Invoke {
                id,
                at,
                client,
                member,
                user,
                request,
            }),
        ));
        let messages = store.messages(&timed.last().unwrap().1, until);
        timed.extend(
            messages
                .into_iter()
                .map(|message| (time(&message), message)),
        );
        if let Some(outcome) = outcome {
            timed.push((
                until,
                Record::Return(Return {
                    id,
                    at: until,
                    outcome,
                }),
            ));
        }
        next[slot] = until + dice.below(2 * shape.pause) + MS / 4;
        id += 1;
    }
    timed.sort_by_key(|(at, _)| *at);
    timed.into_iter().map(|(_, record)| record).collect()
}

fn answer(
    shape: Shape,
    store: &mut Store,
    dice: &mut Dice,
    at: u64,
    member: &str,
    request: &Request,
) -> (u64, Option<Outcome>) {
    let error = |code, message: &str, origin| {
        Some(Outcome::Error {
            code,
            message: message.into(),
            origin,
        })
    };
    let took = 600_000 + dice.below(5 * MS);
    if member == "m2" && at < KILL && at + took > KILL {
        let broken = "transport error: connection reset by peer";
        return (KILL + MS, error(14, broken, ErrorOrigin::Client));
    }
    if member == "m2" && (KILL..BACK).contains(&at) {
        let refused = "tcp connect error: Connection refused";
        return (
            at + 40 * MS + dice.below(30 * MS),
            error(14, refused, ErrorOrigin::NotSent),
        );
    }
    if member == "m2" && (DEFRAG..KILL).contains(&at) {
        return (
            KILL + MS,
            error(14, "transport error: broken pipe", ErrorOrigin::Client),
        );
    }
    if dice.below(170) == 0 {
        let late = "no answer within 2000 ms";
        return (at + 900 * MS, error(4, late, ErrorOrigin::Deadline));
    }
    let ahead = if shape.broken && member == "m2" && at >= BACK {
        AHEAD
    } else {
        0
    };
    if matches!(request, Request::Watch(_)) {
        return (at + 500 * MS, Some(store.watch_end()));
    }
    if matches!(request, Request::Put(PutRequest { lease, .. }) if *lease != 0) {
        let gone = "etcdserver: requested lease not found";
        return (at + took, error(5, gone, ErrorOrigin::Server));
    }
    (at + took, Some(store.apply(request, member, ahead)))
}

fn faults() -> Vec<FaultRecord> {
    let fault = |step, at, action: &str, phase, detail: &str| FaultRecord::Fault {
        step,
        at,
        action: action.into(),
        targets: vec!["m2".into()],
        phase,
        detail: detail.into(),
    };
    vec![
        fault(0, DEFRAG, "defragment", FaultPhase::Begin, "db of 48.2 MiB"),
        fault(
            1,
            KILL,
            "kill",
            FaultPhase::Begin,
            "62 ms into the defragmentation, pid 20871",
        ),
        fault(1, KILL + 2 * MS, "kill", FaultPhase::End, ""),
        fault(
            0,
            KILL + 3 * MS,
            "defragment",
            FaultPhase::Failed,
            "Unavailable: connection reset",
        ),
        fault(
            2,
            KILL + 850 * MS,
            "restart",
            FaultPhase::Begin,
            "same data",
        ),
        fault(
            2,
            BACK,
            "restart",
            FaultPhase::End,
            "ready after 298 ms, pid 20903",
        ),
        fault(3, 7_600 * MS, "pause", FaultPhase::Begin, "drawn: 420 ms"),
        fault(3, 7_601 * MS, "pause", FaultPhase::End, ""),
        fault(4, 8_021 * MS, "resume", FaultPhase::Begin, ""),
        fault(4, 8_022 * MS, "resume", FaultPhase::End, ""),
    ]
}

pub fn start(until: u64) -> Vec<ObservationRecord> {
    let process = |at, member: &str, pid, event| {
        let member = member.into();
        let (planned, last_lines) = (true, vec![]);
        ObservationRecord::Process(ProcessEvent {
            at,
            member,
            pid,
            event,
            planned,
            causes: Vec::new(),
            last_lines,
        })
    };
    let started = ProcessEventKind::Started;
    let phase = |at, phase| ObservationRecord::Phase { at, phase };
    let info = |name: &str, id| MemberInfo {
        name: name.into(),
        id,
        learner: false,
        version: "3.5.1".into(),
    };
    let members = vec![
        info("m1", 0x8211_f1d0_f64f_3269),
        info("m2", 0x91bc_3c39_8fb3_c146),
        info("m3", 0xfd42_2379_fda5_0e48),
    ];
    vec![
        phase(0, Phase::Setup),
        process(20 * MS, "m1", 20_870, started),
        process(22 * MS, "m2", 20_871, started),
        process(23 * MS, "m3", 20_872, started),
        ObservationRecord::Membership {
            at: 400 * MS,
            members,
        },
        phase(TRAFFIC, Phase::Traffic),
        process(
            KILL + MS,
            "m2",
            20_871,
            ProcessEventKind::Signalled { signal: 9 },
        ),
        ObservationRecord::Asked(Asked {
            id: 1_000_000,
            at: DEFRAG,
            until: KILL + 3 * MS,
            purpose: Purpose::Nemesis,
            round: 0,
            member: "m2".into(),
            user: None,
            request: Request::Maintenance(MaintenanceRequest::Defragment),
            outcome: Outcome::Error {
                code: 14,
                message: "connection reset".into(),
                origin: ErrorOrigin::Client,
            },
        }),
        process(KILL + 852 * MS, "m2", 20_903, started),
        phase(until, Phase::Heal),
        phase(until + 300 * MS, Phase::Liveness),
        phase(until + 900 * MS, Phase::Final),
        phase(until + 2_400 * MS, Phase::Stop),
        process(
            until + 2_500 * MS,
            "m1",
            20_870,
            ProcessEventKind::Exited { code: 0 },
        ),
        process(
            until + 2_520 * MS,
            "m2",
            20_903,
            ProcessEventKind::Exited { code: 0 },
        ),
        process(
            until + 2_540 * MS,
            "m3",
            20_872,
            ProcessEventKind::Exited { code: 0 },
        ),
    ]
}

pub fn get(key: &str) -> Request {
    Request::Range(RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    })
}

pub fn clock() -> ClockPair {
    ClockPair {
        at: 0,
        wall_unix_ns: 1_795_342_272_000_000_000,
    }
}

/// The report of a run that has no sealed segments.
pub fn page(report: &reports::Report<'_>, story: &Story, files: &reports::MemberFiles) -> String {
    let measurements = checker::measure::measure(report.run, &checker::measure::Totals::default());
    reports::html(report, story, files, &measurements, &Default::default())
}
