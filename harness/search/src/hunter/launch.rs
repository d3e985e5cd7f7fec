//! Translates the command that starts a store into a line of the shell script that reproduces a finding.

use std::path::Path;

use reports::quoted;
use scenarios::stores::file::StoreFile;

/// The shell expression for each placeholder, in a function whose first argument is the member's number.
const PLACEHOLDERS: [(&str, &str); 21] = [
    ("name", "m$1"),
    ("data_dir", "$PWD"),
    ("client_host", "127.0.0.1"),
    ("client_port", "$((base + 2 * $1 - 2))"),
    ("client_url", "$(client $1)"),
    ("advertised_client_url", "$(client $1)"),
    ("peer_host", "127.0.0.1"),
    ("peer_port", "$((base + 2 * $1 - 1))"),
    ("peer_url", "$(peer $1)"),
    ("advertised_peer_url", "$(peer $1)"),
    ("initial_cluster", "$cluster"),
    ("initial_cluster_state", "${state:-new}"),
    ("token", "hunt"),
    ("heartbeat_ms", "20"),
    ("election_ms", "200"),
    ("snapshot_count", "10000"),
    ("bcrypt_cost", "4"),
    ("tls", ""),
    ("cert_file", ""),
    ("key_file", ""),
    ("ca_file", ""),
];

/// Stands for etcd's flags in a [`Launch::Command`].
pub(crate) const ETCD_FLAGS: &str = "{etcd_flags}";

/// How a script starts a member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Launch {
    Etcd,
    /// The store's own command, quoted for the shell.
    Command(String),
}

impl Launch {
    /// How to start the store that this `--store` value names. `None` if it needs more than a command, such as a service.
    pub(crate) fn of(spec: &str) -> Option<Self> {
        if let Some(command) = spec.strip_prefix("cmd:") {
            return translate(command, Path::new(""));
        }
        let Some(path) = spec.strip_prefix("cmd-file:").map(Path::new) else {
            return Some(Self::Etcd);
        };
        let file: StoreFile =
            toml::from_str(&checker::history::limits::TOML.read_text(path).ok()?).ok()?;
        if file.name.as_deref() == Some("etcd") {
            return Some(Self::Etcd);
        }
        // Variables may hold passwords, and the page is meant to be published.
        let is_alone = file.services.is_empty() && file.setup.is_none() && file.env.is_empty();
        translate(&file.command.filter(|_| is_alone)?, path.parent()?)
    }
}

fn translate(command: &str, dir: &Path) -> Option<Launch> {
    let words = shlex::split(command)?;
    let (program, arguments) = words.split_first()?;
    // The script changes its directory, so a path must be absolute.
    let program = match deploy::find_program(program, dir) {
        Ok(path) if program.contains('/') => quoted(path.to_str()?),
        _ => quoted(program),
    };
    let arguments = arguments.iter().map(|word| translate_word(word));
    let words: Option<Vec<_>> = [Some(program)].into_iter().chain(arguments).collect();
    Some(Launch::Command(words?.join(" ")))
}

fn translate_word(word: &str) -> Option<String> {
    if word == ETCD_FLAGS {
        return Some(word.to_owned());
    }
    let mut text = String::from('"');
    let mut rest = word;
    while let Some(character) = rest.chars().next() {
        let length = if rest.starts_with("{{") || rest.starts_with("}}") {
            text.push(character);
            2
        } else if character == '{' {
            let name = &rest[1..rest.find('}')?];
            match name.strip_prefix("env.") {
                Some(variable)
                    if variable
                        .chars()
                        .all(|c| c.is_ascii_alphanumeric() || c == '_') =>
                {
                    text.push_str(&format!("${{{variable}}}"));
                }
                _ => text.push_str(PLACEHOLDERS.iter().find(|(known, _)| *known == name)?.1),
            }
            name.len() + 2
        } else {
            text.extend("\"$`\\".contains(character).then_some('\\'));
            text.push(character);
            character.len_utf8()
        };
        rest = &rest[length..];
    }
    Some(text + "\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_fills_placeholders_and_nothing_else() {
        let spec =
            r#"cmd:printf %s, --at={client_host}:{client_port} '{name} $HOME `false` "{{x}}" &'"#;
        let Some(Launch::Command(command)) = Launch::of(spec) else {
            panic!("{:?}", Launch::of(spec))
        };
        let script = format!("base=100; start() {{ {command}; }}; start 2");
        let output = std::process::Command::new("bash")
            .args(["-c", &script])
            .output();
        assert_eq!(
            String::from_utf8(output.unwrap().stdout).unwrap(),
            r#"--at=127.0.0.1:102,m2 $HOME `false` "{x}" &,"#
        );
    }

    #[test]
    fn a_store_that_needs_a_service_has_no_script() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("store.toml");
        let launch = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Launch::of(&format!("cmd-file:{}", path.display()))
        };
        let command = "command = 'db {name}'\n";
        assert_eq!(launch(command), Some(Launch::Command("db \"m$1\"".into())));
        assert_eq!(
            launch(&format!("{command}[[service]]\nname = 's'\ncommand = 's'")),
            None
        );
        assert_eq!(Launch::of("etcd@3.7.4"), Some(Launch::Etcd));
    }
}
