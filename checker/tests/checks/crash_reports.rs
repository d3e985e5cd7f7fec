//! A crash's message and site do not depend on the log lines that interrupt its report.

use checker::checks::crash_site;
use checker::history::crash_report::untangle;
use proptest::prelude::*;
use proptest::sample::{Index, select};

/// The first write of each report, and the rest of its message.
const MESSAGES: [(&str, &str); 4] = [
    (
        "panic: ",
        "runtime error: invalid memory address or nil pointer dereference\n\
         [signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0xb37356]\n",
    ),
    ("fatal error: ", "concurrent map writes\n"),
    (
        "panic: ",
        "lease {\"id\":7} expired at 2027-01-04 21:15:28.659550 +0000 UTC [recovered]\n\tpanic: again\n",
    ),
    ("SIGABRT: abort", "\nPC=0x47b2e1 m=0 sigcode=0\n"),
];

const STACK: &str = "
goroutine 6362 [running]:
go.etcd.io/bbolt.(*Tx).Bucket(...)
\tgo.etcd.io/bbolt@v1.5.0/tx.go:112
go.etcd.io/etcd/server/v3/auth.(*authStore).Check(0xc000123, {0x11e86b8?, 0x1})
\tgo.etcd.io/etcd/server/v3@v3.7.5/auth/store.go:254 +0x39
created by google.golang.org/grpc.serve in goroutine 12
\tgoogle.golang.org/grpc@v1.71.0/server.go:1046 +0x125
";

const SITE: &str = "auth.(*authStore).Check";

const LOG_ENTRIES: [&str; 9] = [
    r#"{"level":"info","ts":"2027-01-04T21:15:28.659550Z","msg":"opened","path":"/var/lib/etcd/db"}"#,
    r#"{"level":"error","ts":1.5,"msg":"panic: no","stacktrace":"go.etcd.io/etcd/server/v3/wal.Save\n\twal.go:1"}"#,
    r#"{"level":"warn","ts":1.5,"msg":"a line that was cut sh"#,
    "2027-01-04T21:15:28.659+0100\tinfo\tmvcc/kvstore.go:1\tcompacted\t{\"level\":\"é\"}",
    "2027-01-04T21:15:28.659550Z\terror\twal/wal.go:9\tfailed\n\
     go.etcd.io/etcd/server/v3/wal.(*WAL).Save\n\twal/wal.go:9\nruntime.main\n\truntime/proc.go:250",
    "2027-01-04 21:15:28.659550 W | etcdserver: /var/lib/etcd/wal is slow (1 s)",
    "raft2027/01/04 21:15:28 INFO: 8e9e became follower at term 2",
    "WARNING: 2027/01/04 21:15:28 grpc: connection refused",
    r#"time="2027-01-04T21:15:28.659550Z" level=info msg="compacted""#,
];

fn untangled(output: &str) -> Vec<String> {
    untangle(output.lines().map(str::to_owned)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(testkit::cases(1_000)) })]

    #[test]
    fn log_lines_at_any_offsets_leave_a_report_whole(
        (start, message) in select(&MESSAGES[..]),
        interruptions in prop::collection::vec((any::<Index>(), select(&LOG_ENTRIES[..]), 1..3_usize), 0..12),
        interrupts_start: bool,
    ) {
        let rest = format!("{message}{STACK}");
        let mut entries = Vec::new();
        for (offset, entry, times) in interruptions {
            entries.extend(std::iter::repeat_n((offset.index(rest.len() + 1), entry), times));
        }
        entries.sort_by_key(|(offset, _)| *offset);
        if let (true, Some((offset, _))) = (interrupts_start, entries.first_mut()) {
            *offset = 0;
        }
        let mut output = format!("{}\n{start}", LOG_ENTRIES[0]);
        let mut expected = format!("{output}{rest}");
        let mut written = 0;
        for (offset, entry) in entries {
            output += &format!("{}{entry}\n", &rest[written..offset]);
            expected += &format!("{entry}\n");
            written = offset;
        }
        output += &rest[written..];

        let lines = untangled(&output);
        prop_assert_eq!(&lines, &expected.lines().collect::<Vec<_>>());
        prop_assert_eq!(crash_site(lines.iter().map(String::as_str)), SITE);
        prop_assert_eq!(&untangled(&expected), &lines);
    }
}

#[test]
fn output_outside_a_report_is_unchanged() {
    let entry = LOG_ENTRIES[0];
    let output =
        format!("m1 | {entry}\npanic: no luck\n{STACK}{entry}\nstarting again\nm1 | {entry}\n");
    assert_eq!(untangled(&output), output.lines().collect::<Vec<_>>());
}

#[test]
fn a_report_that_a_kill_cut_short_keeps_its_start() {
    let entry = LOG_ENTRIES[0];
    assert_eq!(
        untangled(&format!("panic: no{entry}\n")),
        ["panic: no", entry]
    );
}
