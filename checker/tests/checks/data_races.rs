//! A report of Go's race detector is a finding with both accesses, and explains nothing else.

use checker::history::data_race::{join_races, race_message};
use checker::history::{LogLine, ObservationRecord, ProcessEventKind};
use checker::judge::{Options, judge};
use checker::known::{Frequency, KnownBug, Signature};
use checker::run::{About, Run};
use checker::verdict::Guarantee::{ProcessStaysUp, Recovers};
use checker::verdict::Verdict::Violated;
use checker::verdict::{Finding, FindingKind, Kind};
use proptest::prelude::*;
use proptest::sample::Index;
use testkit::cluster::Sim;

use crate::checks::expect;

const HEADER: &str = "WARNING: DATA RACE";

const WRITE: &str = "at 0x00c000 by goroutine 7:
  runtime.mapassign()
      runtime/map.go:1 +0x0
  go.etcd.io/etcd/server/v3/lease.(*lessor).Grant()
      go.etcd.io/etcd/server/v3@v3.7.5/lease/lessor.go:310 +0x1a4
  go.etcd.io/etcd/server/v3/etcdserver.(*EtcdServer).apply()
      go.etcd.io/etcd/server/v3@v3.7.5/etcdserver/server.go:1900 +0x44";

const READ: &str = "at 0x00c000 by goroutine 9:
  go.etcd.io/etcd/server/v3/lease.(*lessor).Lookup()
      go.etcd.io/etcd/server/v3@v3.7.5/lease/lessor.go:460 +0x64";

const MESSAGE: &str =
    "WARNING: DATA RACE: a read in lease.(*lessor).Lookup and a write in lease.(*lessor).Grant";

const LOGGED: &str = r#"{"level":"info","ts":1.5,"msg":"compacted"}"#;

fn report() -> String {
    format!("{HEADER}\nWrite {WRITE}\n\nPrevious read {READ}")
}

fn log(sim: &mut Sim, member: &str, line: String) {
    let at = sim.tick();
    sim.observations.push(ObservationRecord::FatalLog(LogLine {
        at,
        since: None,
        pid: None,
        member: member.to_owned(),
        line,
    }));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(testkit::cases(500)) })]

    #[test]
    fn log_lines_at_any_offsets_leave_the_accesses_whole(
        interruptions in prop::collection::vec(any::<Index>(), 0..8),
    ) {
        let mut output = report();
        let length = output.len() - HEADER.len();
        let mut offsets: Vec<_> = interruptions.iter().map(|index| index.index(length)).collect();
        offsets.sort_unstable();
        for offset in offsets.iter().rev() {
            output.insert_str(HEADER.len() + offset, &format!("{LOGGED}\n"));
        }
        output += "\n\nGoroutine 7 (running) created at:";
        let mut expected = vec![LOGGED.to_owned(); offsets.len()];
        expected.extend([report(), "Goroutine 7 (running) created at:".to_owned()]);
        let lines: Vec<_> = join_races(output.lines().map(str::to_owned)).collect();
        prop_assert_eq!(lines, expected);
    }

    #[test]
    fn a_report_that_is_cut_anywhere_is_still_a_data_race(end: Index) {
        let report = report();
        let end = HEADER.len() + end.index(report.len() - HEADER.len());
        prop_assert!(race_message(&report[..end]).starts_with(HEADER));
    }
}

#[test]
fn a_race_is_one_finding_in_either_order_and_on_any_member() {
    let mut sim = Sim::new();
    log(&mut sim, "m2", report());
    let reversed = format!("{HEADER}\nRead {READ}\n\nPrevious write {WRITE}");
    log(&mut sim, "m3", reversed);
    let check = expect(&sim.finish(), ProcessStaysUp, Violated);
    let [race] = check.findings.as_slice() else {
        panic!("{check:#?}");
    };
    assert_eq!(race.says, MESSAGE);
    assert_eq!(
        race.explanation,
        [
            "The race detector reported a read in lease.(*lessor).Lookup (lessor.go:460) \
             and a write in lease.(*lessor).Grant (lessor.go:310).",
            "Callers of the write: etcdserver.(*EtcdServer).apply (server.go:1900)",
        ]
    );
}

#[test]
fn a_run_that_recorded_only_the_first_line_still_has_a_data_race() {
    let mut sim = Sim::new();
    log(&mut sim, "m2", HEADER.to_owned());
    let check = expect(&sim.finish(), ProcessStaysUp, Violated);
    assert!(check.findings[0].facts.data_race, "{check:#?}");
}

#[test]
fn a_known_race_explains_no_other_race_exit_or_recovery() {
    let mut sim = Sim::new();
    log(&mut sim, "m2", report());
    log(&mut sim, "m2", report().replace("Grant", "Revoke"));
    sim.process("m2", ProcessEventKind::Exited { code: 2 }, false);
    let mut recovery = Finding::new("m2 would lose a write", Vec::new());
    recovery.kind = Some(Kind::new(FindingKind::WrongRecovery));
    recovery.members = vec!["m2".into()];
    recovery.at = Some(sim.tick());
    let bug = KnownBug {
        name: "race".into(),
        title: "a lookup takes no lock".into(),
        state: "open".into(),
        breaks: vec![ProcessStaysUp],
        shows: vec![Signature {
            what: vec!["fatal-line".into()],
            field: "data_race".into(),
            says: MESSAGE.into(),
            ..Signature::default()
        }],
        here: Frequency::Unknown,
        marks: Vec::new(),
        own_build: None,
    };
    let options = Options {
        seen: vec![(Recovers, recovery)],
        bugs: vec![bug],
        ..Options::default()
    };
    let judgement = judge(&mut Run::of(&sim.finish(), About::default()), &options);
    assert_eq!(judgement.known.len(), 1, "{judgement:#?}");
    assert_eq!(judgement.new, 3, "{judgement:#?}");
}
