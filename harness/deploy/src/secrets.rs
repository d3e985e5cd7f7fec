//! Masks the user's secrets in the output of a store's processes and commands, before that output is recorded.

use std::path::Path;
use std::sync::{PoisonError, RwLock};

use scenarios::bugs;

pub const MASK: &str = "***";

/// A variable holds a secret if its name contains one of these.
const SECRET_NAME_PARTS: [&str; 8] = [
    "PASS", "PWD", "SECRET", "TOKEN", "KEY", "CRED", "AUTH", "DSN",
];

/// Masking a shorter secret would destroy the numbers and words of a log.
const SECRET_BYTES_MIN: usize = 4;

/// Any other variable of gauntlet's environment may be a secret too, unless it is shorter than this, as a port is.
const OTHER_BYTES_MIN: usize = 8;

/// The words by which gauntlet parses a log and a stack trace.
const LOG_WORDS: &str = "level fatal panic error warning info debug caller stacktrace true false null goroutine runtime running \
    go.etcd.io/etcd/server/v3/etcdserver raft leader member database snapshot";

/// The forms in which the secrets of this process's stores can be printed, longest first.
static SECRETS: RwLock<Vec<String>> = RwLock::new(Vec::new());

/// Why a search of a log for a text has no result: see [`may_hide`].
#[derive(Debug, thiserror::Error)]
#[error("a secret was masked in the log, and the text may have been part of it")]
pub struct MayBeMasked;

/// Notes a variable that a store gets from gauntlet's environment.
pub(crate) fn note_inherited(name: &str, value: &str) {
    let is_path = value.starts_with('/') || name == "PATH";
    if has_secret_name(name) || value.len() >= OTHER_BYTES_MIN && !is_path {
        add(value);
    }
}

/// Notes the secrets in gauntlet's environment, which a store file's commands inherit without naming them.
pub(crate) fn note_environment() {
    for (name, value) in std::env::vars_os() {
        let value = value.to_string_lossy();
        // `TOKEN_TTL` and `SSH_AUTH_SOCK` have the names of secrets too.
        let is_path = value.starts_with('/') && Path::new(&*value).exists();
        if !is_path && value.parse::<u16>().is_err() {
            note_literal(&name.to_string_lossy(), &value);
        }
    }
}

/// Notes a variable whose value is written in a store file.
pub(crate) fn note_literal(name: &str, value: &str) {
    if has_secret_name(name) {
        add(value);
    }
}

fn has_secret_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    name != "PWD" && SECRET_NAME_PARTS.iter().any(|part| name.contains(part))
}

fn add(value: &str) {
    let mut secrets = SECRETS.write().unwrap_or_else(PoisonError::into_inner);
    // Output is masked line by line. A program can also print only the password of an address.
    for part in value
        .lines()
        .chain(split_address(value).map(|(_, password, _)| password))
    {
        let quoted = serde_json::Value::from(part).to_string();
        let json = &quoted[1..quoted.len() - 1];
        // Go's JSON encoder also escapes HTML's characters, and Python's everything outside ASCII.
        let go = escape_as_utf16(json, |c| "<>&\u{2028}\u{2029}".contains(c));
        let python = escape_as_utf16(json, |c| c > '~');
        for form in [part, json, &go, &python] {
            let is_new = !secrets.iter().any(|known| known == form);
            if form.len() >= SECRET_BYTES_MIN && is_new && !is_read_by_checks(form) {
                secrets.push(form.to_owned());
            }
        }
    }
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
}

/// Replaces some characters with JSON's `\uXXXX`.
fn escape_as_utf16(text: &str, is_escaped: fn(char) -> bool) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        if is_escaped(c) {
            let units = c.encode_utf16(&mut [0; 2]).to_owned();
            escaped.extend(units.iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Whether the checks look for this text in a log. Masking it everywhere would hide a crash, and reveal the secret too.
fn is_read_by_checks(text: &str) -> bool {
    let mut signatures = bugs::record().iter().flat_map(|bug| &bug.shows);
    LOG_WORDS.contains(text)
        || signatures
            .any(|signature| signature.says.contains(text) || signature.site.contains(text))
}

/// Masks the secrets that stores were given, and the password of each `user:password@host`.
pub fn mask(text: &str) -> String {
    let secrets = SECRETS.read().unwrap_or_else(PoisonError::into_inner);
    let mut masked = text.to_owned();
    for secret in secrets.iter() {
        masked = masked.replace(secret, MASK);
    }
    if !masked.contains('@') {
        return masked;
    }
    let mask_word = |word: &str| match split_address(word) {
        Some((user, _, host)) => format!("{user}:{MASK}@{host}"),
        None => word.to_owned(),
    };
    let words = masked.split_inclusive([' ', '\t', '\n', '"']);
    // In a stack trace within JSON, only an escaped line break separates `file.go:12` from the next `module@version`.
    let words = words.flat_map(|word| word.split_inclusive(r"\n"));
    words.map(mask_word).collect()
}

/// Whether [`mask`] may have changed an occurrence of this text. The password of an address can be any word.
pub fn may_hide(text: &str) -> bool {
    let secrets = SECRETS.read().unwrap_or_else(PoisonError::into_inner);
    let overlaps = |secret: &String| secret.contains(text) || text.contains(secret);
    !text.contains(' ') || text.contains('@') || secrets.iter().any(overlaps)
}

/// Whether a command or flag spells out a password, instead of taking it from `{env.NAME}`.
pub fn has_literal_password(command: &str) -> bool {
    !literal_passwords(command).is_empty()
}

/// Notes the passwords that the commands of a store file spell out.
pub fn note_literal_passwords(commands: &str) {
    literal_passwords(commands).into_iter().for_each(add);
}

/// The passwords in URLs and in the values of flags.
fn literal_passwords(command: &str) -> Vec<&str> {
    let words = command.split([' ', '\n', '\r', '\'', '"']);
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let mut passwords = Vec::new();
    for (index, word) in words.iter().enumerate() {
        if let Some((user, password, _)) = split_address(word)
            && user.contains("://")
        {
            passwords.push(password);
        }
        let next = words.get(index + 1).filter(|next| !next.starts_with('-'));
        let (flag, value) = word.split_once('=').unwrap_or((word, next.unwrap_or(&"")));
        let endings = ["password", "passwd", "secret"];
        if flag.starts_with('-') && endings.iter().any(|ending| flag.ends_with(ending)) {
            passwords.push(value);
        }
    }
    passwords.retain(|password| !password.is_empty() && !password.contains('{'));
    passwords
}

/// Splits `user:password@host`, whose user may follow a scheme.
fn split_address(word: &str) -> Option<(&str, &str, &str)> {
    let (before, host) = word.rsplit_once('@')?;
    let user = before.find("://").map_or(0, |scheme| scheme + 3);
    let colon = user + before[user..].find(':')?;
    Some((&before[..colon], &before[colon + 1..], host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_in_each_form() {
        note_inherited("DB_PASSWORD", r#"q"z\1"#);
        note_inherited("DATABASE", "postgres://u:lone-word@db/x");
        note_inherited("TLS_KEY", "first-line\nsecond-line");
        note_inherited("API_TOKEN", "a&b<é😀");
        for (text, expected) in [
            (r"go: a\u0026b\u003cé😀", "go: ***"),
            (r"python: a&b<\u00e9\ud83d\ude00", "python: ***"),
            (r#"with q"z\1."#, "with ***."),
            (r#"{"p":"q\"z\\1"}"#, r#"{"p":"***"}"#),
            ("wrong: lone-word", "wrong: ***"),
            ("second-line\n", "***\n"),
            ("at mysql://u:other@db", "at mysql://u:***@db"),
            (r"at mysql://u:ot\her@db", "at mysql://u:***@db"),
        ] {
            assert_eq!(mask(text), expected);
        }
    }

    #[test]
    fn a_word_that_the_checks_read_is_masked_only_as_a_password() {
        note_inherited("DB_PASSWORD", "etcd");
        note_literal("AUTH_ENABLED", "false");
        let line = r#"{"level":"fatal","ok":false,"msg":"etcdserver: no go.etcd.io"}"#;
        assert_eq!(mask(line), line);
        assert_eq!(mask("pg://etcd:etcd@db"), "pg://etcd:***@db");
    }

    #[test]
    fn only_a_password_that_is_spelt_out_is_literal() {
        for (command, expected) in [
            ("cmd:kine --endpoint=pg://u:pw@db", true),
            ("cmd:kine --db-password 'pw'", true),
            ("--discovery-password=pw", true),
            (
                "cmd:kine --endpoint pg://u:{env.PW}@db --password={env.PW}",
                false,
            ),
            (
                "cmd:run image:3@sha256:ab --no-password --auth-token=simple",
                false,
            ),
            ("etcd@3.7.5", false),
        ] {
            assert_eq!(has_literal_password(command), expected, "{command}");
        }
    }

    #[test]
    fn paths_ports_and_stack_traces_are_kept() {
        note_inherited("HOME", "/home/someone");
        note_inherited("DB_PORT", "5432");
        note_literal("LEVEL", "warnings-only");
        let text = r#"/home/someone 5432 warnings-only "a.go:1\n\traft/v3@v3.7.0/raft.go:1018\n\tv3@v3.7.0/b.go:2""#;
        assert_eq!(mask(text), text);
    }
}
