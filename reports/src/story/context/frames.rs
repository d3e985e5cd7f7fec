//! Picks the frames that say where etcd crashed from a stack trace of Go or of its logger, zap.

use crate::StackFrame;

const FRAMES_MAX: usize = 3;

/// etcd's modules, including bbolt and raft, since 3.4 and before it.
const MODULES: [&str; 2] = ["go.etcd.io/", "github.com/coreos/"];

/// The innermost frames of the first goroutine that are in etcd's modules.
pub(super) fn of_etcd(trace: &str) -> Vec<StackFrame> {
    let mut frames = Vec::new();
    let mut call = "";
    for line in trace.lines() {
        let Some(location) = line.strip_prefix('\t') else {
            if line.starts_with("created by ") || line.is_empty() && !frames.is_empty() {
                break;
            }
            // The frames so far belong to a handler that panicked again.
            if line.starts_with("panic(") || line == "runtime.gopanic" {
                frames.clear();
            }
            call = line;
            continue;
        };
        if MODULES.iter().any(|module| call.starts_with(module)) {
            frames.push(frame(call, location));
        }
    }
    frames.retain(|frame| !frame.function.contains("Logger).Panic"));
    frames.truncate(FRAMES_MAX);
    frames
}

/// Omits the arguments, the offset and the module's path.
fn frame(call: &str, location: &str) -> StackFrame {
    let function = match call.rsplit_once('(') {
        Some((function, _)) if call.ends_with(')') => function,
        _ => call,
    };
    let (module, function) = function.rsplit_once('/').unwrap_or(("", function));
    let (mut package, name) = function.split_once('.').unwrap_or((function, ""));
    // The package at the root of a module has the module's name, and not that of its major version.
    if package
        .strip_prefix('v')
        .is_some_and(|major| major.parse::<u32>().is_ok())
    {
        package = module.rsplit('/').next().unwrap_or(package);
    }
    let path = location.split(' ').next().unwrap_or(location);
    StackFrame {
        function: format!("{package}.{name}"),
        location: path.rsplit('/').next().unwrap_or(path).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(trace: &str) -> Vec<String> {
        let frames = of_etcd(trace).into_iter();
        frames
            .map(|frame| format!("{} {}", frame.function, frame.location))
            .collect()
    }

    #[test]
    fn the_frames_are_those_of_the_first_panic() {
        let trace = "\tpanic: execute job failed\n\ngoroutine 150 [running]:\n\
            go.etcd.io/etcd/pkg/v3/schedule.(*fifo).executeJob.func1()\n\tgo.etcd.io/etcd/pkg/v3/schedule/schedule.go:202 +0x2c7\n\
            panic({0xf65480?, 0x1665dfaae1c0?})\n\truntime/panic.go:860 +0x13a\n\
            go.uber.org/zap.(*Logger).Panic(0x11c1af8?)\n\tgo.uber.org/zap@v1.28.0/logger.go:285 +0x4b\n\
            go.etcd.io/etcd/server/v3/storage/mvcc.(*keyIndex).get(0x1, 0x2)\n\t/src/storage/mvcc/key_index.go:151 +0x111\n\
            \ngoroutine 1 [select]:\ngo.etcd.io/etcd/server/v3/etcdmain.Main()\n\tmain.go:40";
        assert_eq!(describe(trace), ["mvcc.(*keyIndex).get key_index.go:151"]);
    }

    #[test]
    fn a_trace_of_the_logger_has_no_arguments() {
        let trace = "go.etcd.io/raft/v3.(*raftLog).commitTo\n\tgo.etcd.io/raft/v3@v3.7.0/log.go:76";
        assert_eq!(describe(trace), ["raft.(*raftLog).commitTo log.go:76"]);
    }
}
