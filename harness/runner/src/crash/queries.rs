//! Says how etcdctl shows each part of a member's state, and what it prints for a response.
//!
//! Source: `printer_fields.go`, `printer_json.go` and `printer_simple.go` in etcdctl.

use std::fmt::Display;

use checker::history::{AccountsRequest, CrashQuery, KeyValue, Request};

/// `etcdctl ARGUMENTS | grep -o PATTERN` prints `output`. On a member that lacks the thing, it prints nothing.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Query {
    arguments: Vec<String>,
    pattern: String,
    /// `None` if the output is not plain text.
    output: Option<String>,
}

impl Query {
    fn new(arguments: &[&str], pattern: &str, output: &str) -> Self {
        Self {
            arguments: arguments.iter().map(ToString::to_string).collect(),
            pattern: pattern.into(),
            output: Some(output.into()),
        }
    }

    /// The line that starts with `label`.
    fn line(arguments: &[&str], label: &str, value: impl Display) -> Self {
        Self::new(
            arguments,
            &format!("^{label}.*"),
            &format!("{label}{value}"),
        )
    }

    fn field(arguments: &[&str], name: &str, value: impl Display) -> Self {
        Self::line(
            &[arguments, &["-w", "fields"]].concat(),
            &format!("\"{name}\" : "),
            value,
        )
    }
}

/// The text, unless it could be read as a flag, or needs escapes.
fn plain(bytes: &[u8]) -> Option<&str> {
    let is_plain = !bytes.starts_with(b"-") && bytes.iter().all(u8::is_ascii_graphic);
    if is_plain {
        str::from_utf8(bytes).ok()
    } else {
        None
    }
}

pub(super) fn of_range(field: &str, value: impl Display) -> Vec<Query> {
    vec![Query::field(
        &["get", "", "--prefix", "--keys-only"],
        field,
        value,
    )]
}

pub(super) fn of_key(kv: &KeyValue) -> Vec<Query> {
    let Some(key) = plain(kv.key.as_slice()) else {
        return Vec::new();
    };
    let value = kv.value.as_slice();
    vec![
        Query {
            output: plain(&value[..value.len().min(16)]).map(String::from),
            ..Query::new(&["get", key, "--print-value-only"], r"^.\{1,16\}", "")
        },
        Query::field(&["get", key], "ModRevision", kv.mod_revision),
        Query::field(&["get", key], "CreateRevision", kv.create_revision),
        Query::field(&["get", key], "Version", kv.version),
        Query::field(&["get", key], "Lease", kv.lease),
    ]
}

pub(super) fn of_hash(field: &str, value: impl Display) -> Vec<Query> {
    let arguments = ["endpoint", "hashkv", "-w", "json"];
    vec![Query::new(
        &arguments,
        &format!("\"{field}\":[-0-9]*"),
        &format!("\"{field}\":{value}"),
    )]
}

pub(super) fn of_lease(id: &str) -> Vec<Query> {
    let id = format!("{id:0>16}");
    vec![Query::new(&["lease", "list"], &id, &id)]
}

/// `alarm` is a member's ID in hexadecimal, a colon and the kind.
pub(super) fn of_alarm(alarm: &str) -> Vec<Query> {
    let query = alarm.split_once(": ").and_then(|(member, kind)| {
        let member = u64::from_str_radix(member, 16).ok()?;
        let line = format!("memberID:{member} alarm:{}", kind.to_uppercase());
        Some(Query::new(&["alarm", "list"], &line, &line))
    });
    query.into_iter().collect()
}

pub(super) fn of_accounts(
    request: &Request,
    listed: &[String],
    auth_revision: Option<u64>,
) -> Vec<Query> {
    let Request::Accounts(request) = request else {
        return Vec::new();
    };
    let list = |noun| vec![Query::new(&[noun, "list"], ".*", &listed.join("\n"))];
    match request {
        AccountsRequest::Status => vec![
            Query::line(
                &["auth", "status"],
                "Authentication Status: ",
                listed == ["on"],
            ),
            Query::line(
                &["auth", "status"],
                "AuthRevision: ",
                auth_revision.unwrap_or(0),
            ),
        ],
        AccountsRequest::Users => list("user"),
        AccountsRequest::Roles => list("role"),
        AccountsRequest::User { user } => {
            let roles: String = listed.iter().flat_map(|role| [" ", role]).collect();
            vec![Query::line(&["user", "get", user], "Roles:", roles)]
        }
        AccountsRequest::Role { role } => {
            // One line for each permission.
            let lines = vec!["PermType"; listed.len()].join("\n");
            vec![Query::new(
                &["role", "get", role, "-w", "fields"],
                "PermType",
                &lines,
            )]
        }
    }
}

/// The first query whose output differs. Both lists are for one thing, and a member that lacks it has an empty list.
pub(super) fn first_difference(wrong: &[Query], right: &[Query]) -> Option<CrashQuery> {
    let queries = if wrong.is_empty() { right } else { wrong };
    queries.iter().enumerate().find_map(|(index, query)| {
        let output = |list: &[Query]| {
            list.get(index)
                .map_or(Some(String::new()), |query| query.output.clone())
        };
        let mut found = CrashQuery::default();
        found.etcdctl.clone_from(&query.arguments);
        found.pattern.clone_from(&query.pattern);
        found.wrong = output(wrong)?;
        found.right = output(right)?;
        (found.wrong != found.right).then_some(found)
    })
}
