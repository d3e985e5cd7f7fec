//! Writes a sequence as a bash script that needs nothing but etcd and curl, or another store and grpcurl.
//!
//! The script sends one request at a time, although a session may have had eight clients, and only approximates the
//! faults `crash` and `cut`. Another store is started with its configured command, and gets its requests from grpcurl,
//! because it may lack etcd's JSON gateway. The finding's `etcd.protoset` describes the API to grpcurl. There is no
//! script if the store needs helper processes, environment variables or a setup command.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use client::calls::{Call, GrpcService};
use client::rpc::Credentials;
use reports::quoted;
use scenarios::stores::flags;
use semver::Version;
use serde_json::Value;

use crate::hunter::launch::{ETCD_FLAGS, Launch};
use runner::sequence::{Fault, Line, LineAction, Placeholders, Sequence};

const BEGIN: &str = r#"cd "$(mktemp -d)"; trap 'kill -9 $(jobs -p) 2> /dev/null' EXIT
base=${PORT:-23790}
client() { echo http://127.0.0.1:$((base + 2 * $1 - 2)); }
peer() { echo http://127.0.0.1:$((base + 2 * $1 - 1)); }
"#;

const FOR_ETCD: &str = r#"ask() { answer=$(curl -sSNm 3 ${token:+-H "Authorization: $token"} $(client $1)/v3/$2 -d "$3" 2>&1); echo "$2: $answer"; }
ready() { for _ in {1..50}; do ask $1 kv/range '{"key":"YQ=="}' | grep -q '{' && break; sleep 0.1; done; }
start() {
  ${program[$1]:-etcd} {etcd_flags}2>> m$1.log &
  pid[$1]=$!
}
"#;

const MEMBER_FLAGS: &str = r#"--name m$1 --listen-client-urls $(client $1) --advertise-client-urls $(client $1) \
    --listen-peer-urls $(peer $1) --initial-advertise-peer-urls $(peer $1) --initial-cluster $cluster \
    --initial-cluster-state ${state:-new} "#;

/// The protobuf descriptor file that describes etcd's API to grpcurl. It is written beside a finding's README.
pub(crate) const PROTOSET: &str = "etcd.protoset";

/// The script's shell functions for stores other than etcd. They use grpcurl, since such stores may lack etcd's JSON
/// gateway. A watch's stream also sends the lines that are appended to the file `$4`, and is closed after two seconds.
const FOR_COMMAND: &str = r#"ask() {
  answer=$({ echo "$3"; [[ -z $4 ]] || timeout 2 tail -n +1 -f $4; } | grpcurl -plaintext -max-time 3 -protoset "$protoset" \
    ${token:+-H "token: $token"} -d @ 127.0.0.1:$((base + 2 * $1 - 2)) $2 2>&1 | tr -s ' \n' ' '); echo "$2: $answer"
}
ready() { for _ in {1..50}; do ask $1 etcdserverpb.KV/Range '{"key":"YQ=="}' | grep -q '{' && break; sleep 0.1; done; }
start() {
  mkdir -p m$1; (cd m$1 && exec {command}) >> m$1.log 2>&1 &
  pid[$1]=$!
}
"#;

/// Prints the panic of any member that crashed.
pub(crate) const FIND_CRASH: &str = r#"sleep 1; grep -m1 -E '^panic|^fatal error|"level":"(panic|fatal)"' m*.log || echo 'No member crashed.'
"#;

/// Shell functions that are included only if the script calls them.
const HELPERS: [(&str, &str); 3] = [
    (
        "\ngrpc ",
        r#"grpc() {
  printf "$3" | curl -sSNm 3 --http2-prior-knowledge -H 'content-type: application/grpc' ${token:+-H "token: $token"} \
    --data-binary @- $(client $1)$2 | tr -c '[:print:]' .; echo
}"#,
    ),
    (
        "$(field ",
        r#"field() { grep -o "\"$1\": *\"[^\"]*" <<< "$answer" | head -1 | cut -d'"' -f4; }"#,
    ),
    (
        "\nstop ",
        r#"stop() { kill -9 ${pid[$1]}; wait ${pid[$1]}; } 2> /dev/null"#,
    ),
];

/// Builds the script, with flags spelt as this release expects. It prints every response.
pub(crate) fn script(sequence: &Sequence, release: Option<&Version>, launch: &Launch) -> String {
    let setup = &sequence.setup;
    let mut script = Script {
        uses: sequence.text(),
        by_grpcurl: *launch != Launch::Etcd,
        ..Script::default()
    };
    // A request with placeholders cannot be encoded in advance.
    script.by_grpc = setup.empty_fields && !script.uses.contains('$');
    if setup.empty_fields && !script.by_grpc {
        script.add(
            "# This script leaves empty fields out: only gauntlet hunt --replay sends them.".into(),
        );
    }
    let all = 1..=setup.members;
    let cluster: Vec<_> = all.clone().map(|n| format!("m{n}=$(peer {n})")).collect();
    script.add(format!("cluster={}", cluster.join(",")));
    if setup.mixed.is_some() {
        script.add("program[2]=${OTHER:?the other build of etcd} program[4]=$OTHER".into());
    }
    all.clone().for_each(|n| script.add(format!("start {n}")));
    all.for_each(|n| script.add(format!("ready {n}")));
    for n in 1..=5 {
        let asked = if n <= setup.members { n } else { 1 };
        let status = format!(
            "ask {asked} {} {{}} > /dev/null; ",
            script.path(Call::Status)
        );
        script.set(&status, &format!("member{n}"), "$(field 'member_*[iI]d')");
        script.set("", &format!("port{n}"), &format!("$((base + {}))", 12 + n));
    }
    script.set("", "revision", "1");
    script.set("", "compacted", "0");
    script.set("", "modified", "1");
    script.set("", "added", "0");
    script.set("", "peer1", "$((base + 1))");
    for line in &sequence.lines {
        match line.action {
            LineAction::Fault(fault) => script.fault(fault, line.member),
            LineAction::Call(call) => script.request(call, line),
        }
    }
    if sequence.lines.iter().any(|line| line.is_call(Call::Watch)) {
        script.add("wait $watch".into());
    }

    let called = |flag: &String| {
        release.map_or_else(|| flag.clone(), |release| flags::called(flag, release))
    };
    let count = setup
        .snapshot_count
        .map(|count| format!("--snapshot-count={count}"));
    let flags = setup
        .flags
        .iter()
        .map(called)
        .chain(count)
        .filter(|flag| !flag.is_empty());
    let flags: String = flags.map(|flag| format!("{} ", quoted(&flag))).collect();
    let flags = format!("{MEMBER_FLAGS}{flags}");
    let mut text = match launch {
        Launch::Etcd => BEGIN.to_owned() + &FOR_ETCD.replace(ETCD_FLAGS, &flags),
        Launch::Command(command) => {
            let functions = FOR_COMMAND.replace("{command}", &command.replace(ETCD_FLAGS, &flags));
            format!("protoset=$PWD/{PROTOSET}\n{BEGIN}{functions}")
        }
    };
    for (_, helper) in HELPERS
        .iter()
        .filter(|(call, _)| script.text.contains(call))
    {
        let _ = writeln!(text, "{helper}");
    }
    format!("{text}\n{}", script.text)
}

#[derive(Default)]
struct Script {
    text: String,
    /// The request sequence as text, which is searched to find out which placeholders it uses.
    uses: String,
    /// Whether to send requests by gRPC with their empty fields, which the JSON gateway would omit.
    by_grpc: bool,
    by_grpcurl: bool,
    logs_in: bool,
    passwords: BTreeMap<String, String>,
    away: Option<(Fault, u32)>,
    /// The member of each watch stream that accepts further requests. Stream `i` reads them from the file `stream{i}`.
    streams: Vec<u32>,
}

impl Script {
    fn add(&mut self, command: String) {
        let _ = writeln!(self.text, "{command}");
    }

    /// The name of a gRPC method as the script's `ask` function expects it: a grpcurl method name or a JSON gateway
    /// path.
    fn path(&self, call: Call) -> String {
        if self.by_grpcurl {
            call.path().as_str().trim_start_matches('/').to_owned()
        } else {
            gateway(call)
        }
    }

    /// Makes the script set a shell variable after a command, if later requests use it.
    fn set(&mut self, command: &str, name: &str, value: &str) {
        if self.uses.contains(&format!("${name}")) {
            self.add(format!("{command}{name}={value}"));
        }
    }

    /// Sends a watch request through grpcurl. As in a hunt, only a create request opens a second stream to a member.
    fn watch(&mut self, line: &Line) {
        let (n, request) = (line.member, word(&line.request));
        let newest = self.streams.iter().rposition(|member| *member == n);
        if let Some(index) = newest.filter(|_| line.request.get("createRequest").is_none()) {
            return self.add(format!("echo {request} >> stream{index}; sleep 0.1"));
        }
        let (file, path) = (
            format!("stream{}", self.streams.len()),
            self.path(Call::Watch),
        );
        self.streams.push(n);
        self.add(format!(
            "touch {file}; ask {n} {path} {request} {file} & watch=$!; sleep 0.1"
        ));
    }

    fn request(&mut self, call: Call, line: &Line) {
        let n = line.member;
        match line.user.as_deref().unwrap_or("root") {
            _ if !self.logs_in => {}
            "" => self.add("token=".into()),
            name => {
                let first = Credentials::of(name);
                let password = self.passwords.get(name).map_or(first.password(), |p| p);
                let user = word(&serde_json::json!({"name": name, "password": password}));
                self.add(format!(
                    "token= ask {n} {} {user} > /dev/null; token=$(field token)",
                    self.path(Call::Authenticate)
                ));
            }
        }
        if call == Call::Watch && self.by_grpcurl && !self.by_grpc {
            return self.watch(line);
        }
        if call == Call::Watch && line.request.get("createRequest").is_none() {
            self.add("# curl opens a new stream: only gauntlet hunt --replay sends this on that of the watch.".into());
        }
        let rest = if call == Call::Watch {
            " & watch=$!; sleep 0.1"
        } else {
            ""
        };
        let command = self.by_grpc.then(|| grpc(call, line)).flatten();
        let command = command
            .unwrap_or_else(|| format!("ask {n} {} {}", self.path(call), word(&line.request)));
        self.add(format!("{command}{rest}"));
        self.logs_in |= call == Call::AuthEnable;
        if let Some((user, password)) = line.sets_password() {
            self.passwords.insert(user.into(), password.into());
        }
        const ACCEPTED: &str = "[[ $answer = *header* ]] && ";
        if call == Call::Compact {
            let revision = line.request["revision"].as_str().unwrap_or("0");
            self.set(ACCEPTED, "compacted", &with_variables(revision));
        }
        if call == Call::Txn {
            self.set(
                "[[ $answer = *succeeded* ]] && ",
                "modified",
                "$(field revision)",
            );
            self.set(
                "[[ $answer = *kvs* ]] && ",
                "modified",
                "$(field 'mod_*[rR]evision')",
            );
        }
        if call == Call::MemberAdd {
            self.set(ACCEPTED, "added", "$(field ID)");
        }
        if call.service() == GrpcService::KV {
            self.set(ACCEPTED, "revision", "$(field revision)");
        }
    }

    fn fault(&mut self, fault: Fault, n: u32) {
        if matches!(fault, Fault::Kill | Fault::Pause | Fault::Cut) {
            self.away = Some((fault, n));
        }
        let command = match fault {
            Fault::Wait => "sleep 0.5".into(),
            Fault::Restart => format!("stop {n}; start {n}; ready {n}"),
            Fault::Crash => format!(
                "stop {n}; start {n}; ready {n}   # it was killed during the request before"
            ),
            Fault::Kill => format!("stop {n}; sleep 2"),
            Fault::Pause => format!("kill -STOP ${{pid[{n}]}}; sleep 2"),
            Fault::Cut => {
                format!("kill -STOP ${{pid[{n}]}}; sleep 2   # it was cut off from its peers")
            }
            Fault::Heal => match self.away.take() {
                Some((Fault::Kill, n)) => format!("start {n}; ready {n}"),
                Some((_, n)) => format!("kill -CONT ${{pid[{n}]}}; ready {n}"),
                None => return,
            },
            Fault::Join => format!(
                "sleep 5; ask 1 {} '{{\"peerURLs\":[\"'$(peer {n})'\"],\"isLearner\":true}}'\n\
                 member{n}=$(field ID) cluster+=,m{n}=$(peer {n}) state=existing; start {n}; ready {n}",
                self.path(Call::MemberAdd)
            ),
        };
        self.add(command);
    }
}

/// The command that sends a request with its empty fields, as one gRPC message: a flag, its length, and its bytes.
fn grpc(call: Call, line: &Line) -> Option<String> {
    let message = call.encode_with_empty_fields(&line.request).ok()?;
    let length = u32::try_from(message.len()).ok()?.to_be_bytes();
    let bytes = [&[0], &length[..], &message].concat();
    let escaped = String::from_iter(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
    Some(format!("grpc {} {} '{escaped}'", line.member, call.path()))
}

fn word(request: &Value) -> String {
    match request {
        Value::Null => "{}".into(),
        request => with_variables(&request.to_string()),
    }
}

/// Quotes a string for the shell, and turns its placeholders into shell variables.
fn with_variables(text: &str) -> String {
    let variable = |name: &str, difference| match difference {
        0 => format!("'${name}'"),
        _ => format!("'$(({name}{difference:+}))'"),
    };
    format!(
        "'{}'",
        Placeholders::any().replace(&text.replace('\'', r"'\''"), variable)
    )
}

/// The path of a call in etcd's JSON gateway, relative to `/v3/`.
fn gateway(call: Call) -> String {
    let path = match call {
        Call::Compact => "kv/compaction",
        Call::Watch => "watch",
        Call::MoveLeader => "maintenance/transfer-leadership",
        Call::Authenticate => "auth/authenticate",
        Call::UserChangePassword => "auth/user/changepw",
        Call::UserGrantRole => "auth/user/grant",
        Call::UserRevokeRole => "auth/user/revoke",
        Call::RoleGrantPermission => "auth/role/grant",
        Call::RoleRevokePermission => "auth/role/revoke",
        _ => call.name(),
    };
    path.replace("Lease/Lease", "Lease/")
        .replace("Auth/Auth", "Auth/")
        .replace("/Member", "/Member/")
        .replace("/User", "/User/")
        .replace("/Role", "/Role/")
        .to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_expands_only_placeholders() {
        let word = with_variables("$revision-3 $member1 it's $HOME $(false) `false`");
        let script = format!("revision=5 member1=18446744073709551615; printf %s {word}");
        let output = std::process::Command::new("bash")
            .args(["-c", &script])
            .output();
        assert_eq!(
            output.unwrap().stdout,
            b"2 18446744073709551615 it's $HOME $(false) `false`"
        );
    }

    /// The paths are from the annotations in etcd's rpc.proto.
    #[test]
    fn gateway_paths_match_etcd() {
        for (call, path) in [
            (Call::DeleteRange, "kv/deleterange"),
            (Call::Compact, "kv/compaction"),
            (Call::Watch, "watch"),
            (Call::LeaseTimeToLive, "lease/timetolive"),
            (Call::LeaseLeases, "lease/leases"),
            (Call::MemberPromote, "cluster/member/promote"),
            (Call::HashKV, "maintenance/hashkv"),
            (Call::MoveLeader, "maintenance/transfer-leadership"),
            (Call::AuthEnable, "auth/enable"),
            (Call::Authenticate, "auth/authenticate"),
            (Call::UserChangePassword, "auth/user/changepw"),
            (Call::UserGrantRole, "auth/user/grant"),
            (Call::RoleRevokePermission, "auth/role/revoke"),
            (Call::RoleAdd, "auth/role/add"),
            (Call::Unlock, "lock/unlock"),
            (Call::Campaign, "election/campaign"),
        ] {
            assert_eq!(gateway(call), path, "{call}");
        }
    }

    #[test]
    fn a_progress_request_is_sent_on_the_stream_of_its_watch() {
        let mut script = Script {
            by_grpcurl: true,
            ..Script::default()
        };
        for kind in ["createRequest", "createRequest", "progressRequest"] {
            script.request(
                Call::Watch,
                &Line::new(Call::Watch, serde_json::json!({kind: {}})),
            );
        }
        // The stand-in for grpcurl prints the requests of its stream, which stays open until all are sent.
        let stand_ins = "grpcurl() { cat; }\ntimeout() { until [ -e sent ]; do sleep 0.05; done; cat ${!#}; }\n";
        let text = format!("{stand_ins}{FOR_COMMAND}{}touch sent; wait", script.text);
        let dir = tempfile::tempdir().unwrap();
        let mut bash = std::process::Command::new("bash");
        let output = bash.args(["-c", &text]).current_dir(&dir).output().unwrap();
        let streams = String::from_utf8(output.stdout).unwrap();
        let both = r#"{"createRequest":{}} {"progressRequest":{}}"#;
        assert_eq!(
            (streams.lines().count(), streams.matches(both).count()),
            (2, 1),
            "{streams}"
        );
    }
}
