//! Parses the stack traces of Go programs.
//!
//! The runtime, the logger zap and the race detector all print a call in one line, and its source location, indented, in
//! the next. They differ in whether they add arguments and offsets, which a [`Frame`] omits.

use std::fmt;

use super::crash_report::{is_log_line, starts_report};

/// etcd's modules, including bbolt and raft, since 3.4 and before it.
const MODULES: [&str; 2] = ["go.etcd.io/", "github.com/coreos/"];

/// A call in a stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The function, with its import path.
    pub function: String,
    /// The file's path and the line's number. Empty if the trace was cut short.
    pub location: String,
}

impl Frame {
    /// The function with only the last element of its import path. The signatures of known bugs use this form.
    pub fn symbol(&self) -> &str {
        last_element(&self.function)
    }

    /// The function with the name of its package. At the root of a module, that is not the major version in its path.
    pub fn name(&self) -> String {
        let (module, symbol) = self
            .function
            .rsplit_once('/')
            .unwrap_or(("", &self.function));
        let is_version = |package: &str| {
            let major = package.strip_prefix('v');
            major.is_some_and(|major| major.parse::<u32>().is_ok())
        };
        match symbol.split_once('.') {
            Some((package, name)) if is_version(package) => {
                format!("{}.{name}", last_element(module))
            }
            _ => symbol.to_owned(),
        }
    }

    pub fn file_and_line(&self) -> &str {
        last_element(&self.location)
    }

    /// Whether the function is in etcd's own repository.
    pub fn is_in_etcd(&self) -> bool {
        self.function.contains("/etcd/")
    }

    /// Go's rule: the first element of any other import path has a dot.
    pub(crate) fn is_standard_library(&self) -> bool {
        let first = self.function.split_once('/');
        first.is_none_or(|(first, _)| !first.contains('.'))
    }

    fn is_in_etcd_project(&self) -> bool {
        let mut modules = MODULES.iter();
        self.is_in_etcd() || modules.any(|module| self.function.starts_with(module))
    }

    fn starts_panic(&self) -> bool {
        self.function == "panic" || self.function == "runtime.gopanic"
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.file_and_line())
    }
}

fn last_element(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The calls of one goroutine, innermost first. Lines that are neither a call nor a location are skipped.
pub fn parse_frames<S: AsRef<str>>(lines: impl IntoIterator<Item = S>) -> Vec<Frame> {
    let mut frames: Vec<Frame> = Vec::new();
    for line in lines {
        let line = line.as_ref();
        if line.starts_with("created by ") {
            break;
        }
        let text = line.trim();
        // The race detector indents calls by two spaces, and locations by six.
        if line.starts_with('\t') || line.starts_with("      ") {
            if let Some(frame) = frames.last_mut().filter(|frame| frame.location.is_empty()) {
                let location = text.split(" +0x").next().unwrap_or(text);
                let location = location.split(" fp=0x").next().unwrap_or(location);
                location.clone_into(&mut frame.location);
            }
            continue;
        }
        let function = match text.rsplit_once('(') {
            Some((function, rest)) if !rest.starts_with('*') => function,
            _ => text,
        };
        if !function.is_empty() && !function.contains(char::is_whitespace) {
            frames.push(Frame {
                function: function.to_owned(),
                location: String::new(),
            });
        }
    }
    frames
}

/// Whether a line is the header of the stack trace of a running goroutine. Since Go 1.27, the goroutine's labels may
/// follow its state: `goroutine 1 [running] {key: value}:`.
pub fn starts_stack(line: &str) -> bool {
    let state = line
        .strip_prefix("goroutine ")
        .and_then(|rest| rest.split_once('['));
    state.is_some_and(|(_, state)| state.starts_with("running"))
        && (line.ends_with("]:") || line.ends_with("}:"))
}

/// The traces in the last lines of a process: those of its logger, and then that of the goroutine that crashed.
pub fn crash_traces<'a>(lines: impl IntoIterator<Item = &'a str>) -> Vec<Vec<Frame>> {
    let mut traces = Vec::new();
    let mut stack = Vec::new();
    let mut in_report = false;
    let mut in_stack = false;
    for line in lines {
        in_report |= starts_report(line);
        // Other goroutines go on logging while the runtime prints its report.
        if in_report && is_log_line(line) {
            if in_stack {
                break;
            }
            continue;
        }
        let fields = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
        if let Some(logged) = fields["stacktrace"].as_str() {
            traces.push(parse_frames(logged.lines()));
        } else if in_stack && line.is_empty() {
            break;
        } else if in_stack {
            stack.push(line);
        }
        in_stack |= starts_stack(line);
    }
    traces.push(parse_frames(stack));
    traces
}

/// The frames that identify a crash: those in etcd, after the innermost one in bbolt or raft if it crashed there. Unrelated
/// bugs share the other frames of those libraries.
pub fn identifying_frames(traces: Vec<Vec<Frame>>) -> Vec<Frame> {
    let mut selected = traces.into_iter().map(select_frames);
    let first = selected.find(|frames| !frames.is_empty());
    first.unwrap_or_default()
}

fn select_frames(mut frames: Vec<Frame>) -> Vec<Frame> {
    // Earlier frames belong to a handler that panicked again.
    if let Some(first_panic) = frames.iter().rposition(Frame::starts_panic) {
        frames.drain(..first_panic);
    }
    frames.retain(|frame| {
        let only_logs = ["Logger).Panic", "Logger).Fatal"]
            .iter()
            .any(|method| frame.function.contains(method));
        frame.is_in_etcd_project() && !only_logs
    });
    if let Some(first_own @ 2..) = frames.iter().position(Frame::is_in_etcd) {
        frames.drain(1..first_own);
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identify(output: &str) -> Vec<String> {
        let frames = identifying_frames(crash_traces(output.lines()));
        frames.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_frames_are_those_of_the_first_panic() {
        let output = "panic: a\n\tpanic: execute job failed\n\ngoroutine 150 [running]:\n\
            go.etcd.io/etcd/pkg/v3/schedule.(*fifo).executeJob.func1()\n\tgo.etcd.io/etcd/pkg/v3/schedule/schedule.go:202 +0x2c7\n\
            panic({0xf65480?, 0x1665dfaae1c0?})\n\truntime/panic.go:860 +0x13a\n\
            go.uber.org/zap.(*Logger).Panic(0x11c1af8?)\n\tgo.uber.org/zap@v1.28.0/logger.go:285 +0x4b\n\
            go.etcd.io/etcd/server/v3/storage/mvcc.(*keyIndex).get(0x1, 0x2)\n\t/my src/mvcc/key_index.go:151 +0x111\n\
            created by go.etcd.io/etcd/pkg/v3/schedule.NewFIFOScheduler in goroutine 1\n\tschedule.go:89\n\
            \ngoroutine 1 [select]:\ngo.etcd.io/etcd/server/v3/etcdmain.Main()\n\tmain.go:40";
        assert_eq!(
            identify(output),
            ["mvcc.(*keyIndex).get (key_index.go:151)"]
        );
    }

    #[test]
    fn a_crash_in_bbolt_has_one_of_its_frames_and_then_the_servers() {
        let output = "goroutine 1 [running]:\n\
            go.etcd.io/bbolt.(*Bucket).RootPage(...)\n\tbucket.go:1\n\
            go.etcd.io/bbolt.(*Cursor).seek(0x1)\n\tcursor.go:2 +0x1\n\
            go.etcd.io/bbolt.(*Bucket).Bucket(0x1)\n\tbucket.go:3 +0x1\n\
            go.etcd.io/etcd/server/v3/storage/backend.(*baseReadTx).UnsafeRange(0x1)\n\tread_tx.go:4 +0x1";
        let expected = [
            "bbolt.(*Bucket).RootPage (bucket.go:1)",
            "backend.(*baseReadTx).UnsafeRange (read_tx.go:4)",
        ];
        assert_eq!(identify(output), expected);
    }

    #[test]
    fn a_crash_in_rafts_own_goroutine_keeps_its_frames() {
        let stack = "go.etcd.io/etcd/server/v3/etcdserver.(*zapRaftLogger).Panicf\n\tzap_raft.go:1\n\
            go.etcd.io/raft/v3.(*raftLog).commitTo\n\tgo.etcd.io/raft/v3@v3.7.0/log.go:76\n\
            go.etcd.io/raft/v3.stepFollower\n\traft.go:2";
        let line = serde_json::json!({"level": "panic", "stacktrace": stack});
        let expected = [
            "raft.(*raftLog).commitTo (log.go:76)",
            "raft.stepFollower (raft.go:2)",
        ];
        assert_eq!(identify(&line.to_string()), expected);
    }

    #[test]
    fn every_prefix_and_suffix_of_a_trace_is_parsed_without_a_panic() {
        let output =
            "panic: é\n\ngoroutine 1 [running]:\ngo.etcd.io/etcd/v3.(*é).f({0x1})\n\té.go:1 +0x1\n";
        for (at, _) in output.char_indices() {
            let (start, end) = output.split_at(at);
            assert!(identify(start).len() <= 1 && identify(end).len() <= 1);
        }
    }

    #[test]
    fn a_goroutine_with_labels_keeps_its_frames() {
        let frames_after = |header: &str| {
            identify(&format!(
                "panic: a\n\n{header}\ngo.etcd.io/etcd/server/v3/lease.Grant(0x1)\n\tlessor.go:9 +0x1"
            ))
        };
        for header in [
            "goroutine 1 [running] {role: apply}:",
            r#"goroutine 7 gp=0xc0 m=3 mp=0xc1 [running, locked to thread] {a: b, "c d": "[e]: {f}"}:"#,
        ] {
            assert_eq!(frames_after(header), ["lease.Grant (lessor.go:9)"]);
        }
        assert!(frames_after(r#"goroutine 1 [select] {state: "[running]"}:"#).is_empty());
    }
}
