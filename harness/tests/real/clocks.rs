//! The `clock` step on real members.

use serde_json::Value;

use crate::support::Gauntlet;

const SCENARIO: &str = "name = 'clocks'
    title = 'Clocks'
    traffic = { profile = 'writes', time = '1 s', clients = 2, rate = 20 }
    step = [
      { do = 'clock', phase = 'start', target = 'm2', by = '20 years', direction = 'back' },
      { do = 'clock', target = 'm1', by = '2 h', strobe = '20 ms', for = '200 ms' },
      { do = 'kill', target = 'm2' },
      { do = 'restart', target = 'm2' },
      { do = 'sleep', after = '200 ms' },
    ]";

#[test]
#[ignore = "needs etcd 3.5.37 and ptrace"]
fn an_offset_lasts_from_each_start_and_log_lines_keep_their_true_time() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    std::fs::write(dir.join("clocks.toml"), SCENARIO).unwrap();
    let output = gauntlet.call(&["run", "clocks.toml", "--store", "etcd@3.5.37"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    let years_of_starts = |member: &str| -> Vec<u32> {
        let log =
            std::fs::read_to_string(dir.join(format!("runs/latest/members/{member}/log"))).unwrap();
        let lines = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines
            .filter(|line| line["msg"] == "starting an etcd server")
            .map(|line| line["ts"].as_str().unwrap()[..4].parse().unwrap())
            .collect()
    };
    let this_year = years_of_starts("m3")[0];
    let years = years_of_starts("m2");
    assert!(
        years.len() == 2 && years.iter().all(|year| this_year - year >= 19),
        "{years:?}"
    );

    // That message is recorded as an effect, at the time of its line. A wrong time would be clamped to the start.
    let observations = std::fs::read_to_string(dir.join("runs/latest/observations.jsonl")).unwrap();
    let times = |kind: &str| -> Vec<u64> {
        let records = observations
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        records
            .filter(|record| {
                record["member"] == "m2"
                    && (record["effect"]["kind"] == kind || record["event"]["kind"] == kind)
            })
            .map(|record| record["at"].as_u64().unwrap())
            .collect()
    };
    let (started, logged) = (times("started"), times("logs_snapshots"));
    assert!(
        started[1] < logged[1] && logged[1] < times("signalled")[1],
        "{started:?} {logged:?}"
    );
}

#[test]
#[ignore = "needs etcd 3.4.23 and 3.5.37, and ptrace"]
fn a_clock_that_goes_back_keeps_leases_only_in_3_4() {
    for (store, code) in [("etcd@3.4.23", 5), ("etcd@3.5.37", 0)] {
        let output = Gauntlet::new().call(&["run", "lease-clock", "--store", store]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(printed.contains("#12291"), code == 5, "{printed}");
    }
}

#[test]
#[ignore = "needs etcd 3.7.4"]
fn a_remote_clock_that_is_set_on_a_stopped_member_is_verified() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    assert!(
        gauntlet
            .call(&["etcd", "install", "3.7.4"])
            .status
            .success()
    );
    let etcd = String::from_utf8(gauntlet.call(&["etcd", "path", "3.7.4"]).stdout).unwrap();
    let host = format!(
        "cd '{}'; action=$1; shift
        case $action in
          start) setsid '{}' \"$@\" >> log 2>&1 < /dev/null & echo $! > pid;;
          kill) [ ! -f pid ] || kill -9 $(cat pid); rm -f pid;;
          setup) rm -rf data;;
        esac",
        dir.display(),
        etcd.trim()
    );
    std::fs::write(dir.join("host.sh"), host).unwrap();
    let ports = [(); 2].map(|()| failpoints::ports::lease().unwrap());
    let store = format!(
        "name = 'etcd'\nversion = '3.7.4'\n[remote]
        members = [{{ host = '127.0.0.1', client = '127.0.0.1:{}', peer = '127.0.0.1:{}' }}]
        data_dir = '{}/data'
        setup = 'sh host.sh setup'
        start = 'sh host.sh start {{etcd_flags}}'
        kill = 'sh host.sh kill'
        clock = 'sh host.sh nothing {{offset_ms}}'",
        ports[0].port(),
        ports[1].port(),
        dir.display()
    );
    std::fs::write(dir.join("store.toml"), store).unwrap();
    for (last_step, reason) in [
        ("do = 'restart', target = 'm1'", "should be at"),
        ("do = 'heal'", "never responded"),
    ] {
        let scenario = format!(
            "name = 's'\ntitle = 'S'\ncluster.members = 1
            traffic = {{ profile = 'writes', time = '1 s', clients = 1, rate = 10 }}
            step = [{{ do = 'kill', target = 'm1' }}, {{ do = 'clock', target = 'm1', by = '1 h' }}, {{ {last_step} }}]"
        );
        std::fs::write(dir.join("s.toml"), scenario).unwrap();
        let output = gauntlet.call(&["run", "s.toml", "--store", "cmd-file:store.toml"]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let faults = std::fs::read_to_string(dir.join("runs/latest/faults.jsonl")).unwrap();
        assert!(faults.contains(reason), "{faults}");
    }
}
