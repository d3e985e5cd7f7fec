//! Builds files on which only some releases start, and checks the prediction and the advice for each release.

use std::fs;

use api::pb::authpb::User;
use api::pb::etcdserverpb as pb;
use datadir::{Database, SnapFile, snap_files};
use prost::Message as _;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use reports::inspection::{Answer, Inspection};

use super::damage::{patch, record_offsets, replace_all};
use super::etcd::{Process, Testbed, wait_for};
use super::judge::summarize;
use super::membership::{LENIENT, join_as_learner, promote, remove};
use super::outages::Outage;
use super::states::{SNAPSHOT_OFTEN, State, copy};
use super::workload::{pad_wal, write};
use super::{Tally, number_from_env, recovery, releases};
use crate::startup_bugs::Trigger;
use crate::{Options, inspect};

const OLD_USER: &str = "old";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Triggers(Trigger),
    /// A release with etcd #19557 has promoted two learners.
    StaleLearners,
    /// A client has read through the v2 API, and has written nothing.
    V2Read,
}

impl Case {
    /// The release that writes the files on which `release` is started.
    fn writer(self, release: &str) -> &str {
        match self {
            Self::StaleLearners => "3.5.16",
            Self::V2Read | Self::Triggers(Trigger::V2Request) => "3.5.37",
            Self::Triggers(_) => release,
        }
    }

    fn build(self, testbed: &mut Testbed, rng: &mut ChaCha8Rng) -> State {
        let mut state = State::new(1, format!("{self:?} by {}", testbed.release));
        let flags: &[&str] = match self {
            Self::V2Read => &["--enable-v2"],
            _ => &[LENIENT, "--max-request-bytes=12000000"],
        };
        let mut processes = state.start(testbed, flags);
        write(testbed, 0, 20, rng);
        state.wait_for_version(testbed);
        match self {
            Self::Triggers(Trigger::LargeRecord) => pad_wal(testbed, 0, 1, 10 << 20),
            Self::Triggers(Trigger::ChangeOfRemovedMember) => {
                let learner = join_as_learner(testbed, state.path(), 1, &[0], &[]);
                remove(testbed, promote(testbed, 1));
                drop(learner);
            }
            Self::Triggers(Trigger::LearnerAfterSkippedPromotion) | Self::StaleLearners => {
                let third = join_as_learner(testbed, state.path(), 2, &[0], &[]);
                let third_id = promote(testbed, 2);
                processes.push(join_as_learner(testbed, state.path(), 1, &[0, 2], &[]));
                promote(testbed, 1);
                if self == Self::StaleLearners {
                    processes.push(third);
                } else {
                    remove(testbed, third_id);
                }
                state.size = processes.len();
            }
            Self::Triggers(Trigger::PasswordOfOldUser) => {
                let client = testbed.client(0);
                let request = pb::AuthUserAddRequest {
                    name: OLD_USER.into(),
                    password: "first".into(),
                    ..Default::default()
                };
                client.send(client.auth().user_add(request)).unwrap();
            }
            Self::V2Read => testbed.read_v2(0),
            Self::Triggers(_) => {}
        }
        state.settle(testbed, state.size);
        Process::stop_all(processes);
        if let Self::Triggers(trigger) = self {
            change_stopped(trigger, testbed, &mut state, rng);
        }
        state
    }
}

/// Adds the triggers that need a stopped member.
fn change_stopped(
    trigger: Trigger,
    testbed: &mut Testbed,
    state: &mut State,
    rng: &mut ChaCha8Rng,
) {
    match trigger {
        Trigger::PartialRecord => {
            let file = state.wal_files(0).pop().unwrap();
            let end = *record_offsets(&file).last().unwrap();
            patch(&file, end, &4000_u64.to_le_bytes());
            let file = fs::File::options().write(true).open(file).unwrap();
            file.set_len(end + 96).unwrap();
        }
        Trigger::ReceivedSnapshot | Trigger::UncommittedSnapshot => {
            let mut later = state.fork("took a snapshot");
            let processes = later.start(testbed, &[SNAPSHOT_OFTEN]);
            pad_wal(testbed, 0, 45, 1);
            write(testbed, 0, 10, rng);
            later.settle(testbed, 1);
            Process::stop_all(processes);
            let snap = snap_files(later.database(0).parent().unwrap()).remove(0);
            let index = SnapFile::open(&snap).unwrap().record.index;
            let received = snap.with_file_name(format!("{index:016x}.snap.db"));
            fs::rename(later.database(0), received).unwrap();
            copy(&state.database(0), &later.database(0));
            if trigger == Trigger::UncommittedSnapshot {
                // The member has saved the snapshot's files, but nothing of it in the WAL.
                copy(snap.parent().unwrap(), state.database(0).parent().unwrap());
            } else {
                *state = later;
            }
        }
        Trigger::PasswordOfOldUser => {
            let path = state.database(0);
            let database = Database::open(&path).unwrap();
            let row = database.rows("authUsers").unwrap().next().unwrap().unwrap();
            let user = User::decode(row.value()).unwrap();
            let old = User {
                options: None,
                ..user
            };
            // An unknown field keeps the row's length.
            let old_row = [old.encode_to_vec(), vec![0x28, 0]].concat();
            let mut bytes = fs::read(&path).unwrap();
            replace_all(&mut bytes, row.value(), &old_row);
            fs::write(&path, &bytes).unwrap();

            // A fixed release logs the request reliably. The old database makes it unapplied again.
            testbed.switch_to("3.5.37");
            let processes = state.start(testbed, &[]);
            let client = testbed.client(0);
            let request = pb::AuthUserChangePasswordRequest {
                name: OLD_USER.into(),
                password: "second".into(),
                ..Default::default()
            };
            client
                .send(client.auth().user_change_password(request))
                .unwrap();
            Process::stop_all(processes);
            fs::write(path, bytes).unwrap();
        }
        Trigger::V2Request => {
            testbed.switch_to("3.6.17");
            let processes = state.start(testbed, &[]);
            state.wait_for_version(testbed);
            Process::stop_all(processes);
        }
        _ => {}
    }
}

/// Starts a copy of the files, and checks the prediction for m1. Returns the inspection, and whether m1 served.
fn check_prediction(testbed: &Testbed, state: &State) -> Result<(Inspection, bool), String> {
    let state = state.fork("started");
    let found = inspect(
        &state.members(),
        &Options::for_release(testbed.release.clone()),
    )
    .unwrap();
    let mut processes = state.start(testbed, &[]);
    let served = wait_for(|| {
        if processes[0].has_exited() {
            return Some(None);
        }
        testbed.probe(0).ok().map(Some)
    });
    let report = &found.members[0];
    let mut errors = report
        .findings
        .iter()
        .flat_map(|finding| &finding.etcd_error);
    let error = match (report.answers.starts, served.flatten()) {
        (Answer::No, Some(_)) => "etcd starts".into(),
        (Answer::No, None) if !errors.any(|error| processes[0].has_logged(error)) => {
            format!("etcd reports another error: {}", processes[0].fatal_line())
        }
        (Answer::Yes, None) => format!("etcd does not serve: {}", processes[0].fatal_line()),
        (Answer::Yes, Some(data)) if data != state.acknowledged => "etcd lacks data".into(),
        (Answer::Unknown, _) if report.findings.is_empty() => "there is no prediction".into(),
        (_, data) => return Ok((found, data.is_some())),
    };
    Err(format!("{error}\n  {}", summarize(&found)))
}

/// Returns a description of the result.
fn check(testbed: &Testbed, state: &State) -> Result<&'static str, String> {
    let (found, has_served) = check_prediction(testbed, state)?;
    if found.members[0].answers.starts == Answer::Yes {
        return Ok("starts, as predicted");
    }
    let outage = Outage::new(state.fork("repaired"));
    recovery::follow(testbed, &outage)?;
    let mut steps = found.advice.iter().flat_map(|advice| &advice.steps);
    if steps.any(|step| step.text.contains(" upgrade"))
        && !check_prediction(testbed, &outage.state)?.1
    {
        return Err("the upgrade still fails after the repair".into());
    }
    Ok(if has_served {
        "starts despite a warning, and the advice works"
    } else {
        "exits, as predicted, and the advice works"
    })
}

#[test]
#[ignore = "needs etcd releases"]
fn each_release_starts_as_predicted() {
    let tally = Tally::default();
    let seed = number_from_env("ORACLE_SEED").unwrap_or(1);
    let mut rng = ChaCha8Rng::seed_from_u64(seed as u64);
    let mut cases = vec![
        (Case::StaleLearners, "3.6.17".to_owned()),
        (Case::V2Read, "3.6.17".to_owned()),
    ];
    for trigger in Trigger::ALL {
        // `inspect` predicts no failure for these.
        if !matches!(
            trigger,
            Trigger::NegativeLease | Trigger::AuthEnabled | Trigger::PossiblePasswordOfOldUser
        ) {
            let releases = releases::for_trigger(trigger, &tally).into_iter();
            cases.extend(releases.map(|release| (Case::Triggers(trigger), release)));
        }
    }
    let mut testbed = Testbed::new("3.5.37");
    for (case, release) in cases {
        testbed.switch_to(case.writer(&release));
        let state = case.build(&mut testbed, &mut rng);
        testbed.switch_to(&release);
        match check(&testbed, &state) {
            Ok(result) => tally.count(format!("{case:?}: {release} {result}")),
            Err(error) => tally.fail_with(&state, &format!("on {release}: {error}")),
        }
    }
    tally.print();
    let failures = tally.failures.lock().unwrap().len();
    assert_eq!(failures, 0, "cases failed; see above");
}
