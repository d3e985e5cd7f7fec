//! Derives the command that starts a store from the program's help, and finds the program's version.

use std::path::Path;

use object::read::elf::ElfFile64;
use object::{Endianness, Object as _, ObjectSection as _};
use semver::Version;

/// The subcommands that may start a server.
const SUBCOMMANDS: [&str; 4] = ["serve", "server", "run", "start"];

/// Words such as "client" that may qualify the name of the flag for the client address. `ADDRESS_WORDS` lists the words
/// that mark a flag as an address.
const CLIENT_WORDS: [&str; 7] = ["client", "grpc", "rpc", "etcd", "api", "server", "service"];
const ADDRESS_WORDS: [&str; 9] = [
    "listen",
    "bind",
    "addr",
    "address",
    "addresses",
    "url",
    "urls",
    "port",
    "host",
];

/// Words that may qualify the name of the flag for the data directory. `DIRECTORY_WORDS` lists the words that mark a
/// flag as a directory.
const DATA_WORDS: [&str; 6] = ["data", "db", "storage", "store", "state", "root"];
const DIRECTORY_WORDS: [&str; 5] = ["dir", "directory", "datadir", "path", "data"];

/// Words that mark a flag as the address of an additional listener, as opposed to an address that the store connects
/// to.
const LISTENER_WORDS: [&str; 8] = [
    "listen",
    "bind",
    "metrics",
    "prometheus",
    "health",
    "pprof",
    "debug",
    "admin",
];

/// etcd's flags for forming a cluster, other than its listen addresses. They are passed if a program has all of them.
const CLUSTER_FLAGS: [(&str, &str); 5] = [
    ("--name", "{name}"),
    ("--advertise-client-urls", "{advertised_client_url}"),
    ("--initial-advertise-peer-urls", "{advertised_peer_url}"),
    ("--initial-cluster", "{initial_cluster}"),
    ("--initial-cluster-state", "{initial_cluster_state}"),
];

/// A flag in a program's help.
#[derive(Debug)]
struct HelpFlag {
    /// The flag's name, including its dashes.
    name: String,
    /// The rest of the flag's entry in the help text.
    text: String,
}

impl HelpFlag {
    fn words(&self) -> impl Iterator<Item = &str> {
        self.name
            .split(['-', '_', '.'])
            .filter(|word| !word.is_empty())
    }

    fn has_word(&self, words: &[&str]) -> bool {
        self.words().any(|word| words.contains(&word))
    }

    /// Whether the flag's name contains one of `nouns`, and all its other words are `qualifiers`.
    fn is_named_from(&self, qualifiers: &[&str], nouns: &[&str]) -> bool {
        self.has_word(nouns)
            && self
                .words()
                .all(|word| qualifiers.contains(&word) || nouns.contains(&word))
    }

    /// The flag's default value, if that is an address with a port. In the help text it follows the word "default", or
    /// else the flag's name.
    fn default_address(&self) -> Option<&str> {
        let text = match self.text.to_ascii_lowercase().rfind("default") {
            Some(at) => &self.text[at..],
            None => self.text.split("  ").next()?,
        };
        let words = text.split(|c: char| c.is_whitespace() || "\"'(),=".contains(c));
        words
            .map(|word| word.trim_end_matches([']', '.']))
            .find(|word| {
                let port = word.rsplit_once(':').map(|(_, port)| port);
                port.is_some_and(|port| port.parse::<u16>().is_ok())
            })
    }

    fn takes_url(&self) -> bool {
        self.has_word(&["url", "urls"])
            || self
                .default_address()
                .is_some_and(|address| address.contains("://"))
    }

    fn with_value(&self, value: &str) -> String {
        format!("{}={value}", self.name)
    }

    /// The argument that moves an additional listener off its default port, on which two members would collide.
    fn move_listener(&self) -> Option<String> {
        if self.has_word(&["advertise", "advertised"]) {
            return None;
        }
        if self.has_word(&["port"]) && self.has_word(&LISTENER_WORDS) {
            return Some(self.with_value("0"));
        }
        let default = self.default_address()?;
        let is_wildcard =
            default.starts_with(':') || default.contains("0.0.0.0") || default.contains("[::]");
        if !is_wildcard && !self.has_word(&LISTENER_WORDS) {
            return None;
        }
        let scheme = if self.takes_url() { "http://" } else { "" };
        let address = if self.has_word(&["peer", "raft"]) {
            "{peer_host}:{peer_port}"
        } else {
            "{client_host}:0"
        };
        Some(self.with_value(&format!("{scheme}{address}")))
    }
}

/// Parses the formats of the usual Go, Rust and Python libraries: an entry starts with a dash, and may span lines.
fn parse_flags(help: &str) -> Vec<HelpFlag> {
    let mut flags: Vec<HelpFlag> = Vec::new();
    let mut is_in_entry = false;
    for line in help.lines() {
        let entry = line.trim();
        let head = entry.split("  ").next().unwrap_or_default();
        let names = head
            .split([' ', ',', '=', '\t'])
            .filter(|word| is_flag_name(word));
        match names
            .max_by_key(|name| name.len())
            .filter(|_| entry.starts_with('-'))
        {
            Some(name) => {
                let text = entry
                    .split_once(name)
                    .map_or("", |(_, text)| text)
                    .to_owned();
                let name = name.to_owned();
                flags.push(HelpFlag { name, text });
                is_in_entry = true;
            }
            None if entry.is_empty() => {}
            None if !line.starts_with([' ', '\t']) => is_in_entry = false,
            None => {
                if let Some(flag) = flags.last_mut().filter(|_| is_in_entry) {
                    flag.text = format!("{}  {entry}", flag.text);
                }
            }
        }
    }
    flags
}

fn is_flag_name(word: &str) -> bool {
    word.starts_with('-')
        && word
            .trim_start_matches('-')
            .starts_with(|c: char| c.is_ascii_alphabetic())
        && word
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// The arguments that make the store listen for clients on the member's address.
fn client_arguments(flags: &[&HelpFlag]) -> Option<Vec<String>> {
    let (ports, addresses): (Vec<&HelpFlag>, Vec<&HelpFlag>) =
        flags.iter().partition(|flag| flag.has_word(&["port"]));
    let address = addresses.iter().min_by_key(|flag| {
        (
            !flag.has_word(&["listen", "bind"]),
            flag.default_address().is_none(),
        )
    });
    let has_own_port = address.is_some_and(|flag| flag.default_address().is_some());
    if let Some(port) = ports.first().filter(|_| !has_own_port) {
        let host = address.map(|flag| flag.with_value("{client_host}"));
        return Some(
            host.into_iter()
                .chain([port.with_value("{client_port}")])
                .collect(),
        );
    }
    let address = address?;
    let value = if address.takes_url() {
        "{client_url}"
    } else {
        "{client_host}:{client_port}"
    };
    Some(vec![address.with_value(value)])
}

/// The arguments for a member, or `None` if no flag sets the client address.
fn member_arguments(help: &str) -> Option<Vec<String>> {
    let flags = parse_flags(help);
    let (client, others): (Vec<&HelpFlag>, Vec<&HelpFlag>) = flags
        .iter()
        .partition(|flag| flag.is_named_from(&CLIENT_WORDS, &ADDRESS_WORDS));
    let mut arguments = client_arguments(&client)?;
    let directories = others
        .iter()
        .filter(|flag| flag.is_named_from(&DATA_WORDS, &DIRECTORY_WORDS));
    // A path may also be that of a file.
    let directory =
        directories.filter(|flag| flag.has_word(&["data", "datadir", "dir", "directory"]));
    let directory = directory.min_by_key(|flag| !flag.has_word(&["data", "datadir"]));
    arguments.extend(directory.map(|flag| flag.with_value("{data_dir}")));
    let has = |name: &str| flags.iter().any(|flag| flag.name == name);
    let forms_cluster =
        has("--listen-peer-urls") && CLUSTER_FLAGS.iter().all(|(name, _)| has(name));
    if forms_cluster {
        arguments.push("--listen-peer-urls={peer_url}".to_owned());
        arguments.extend(CLUSTER_FLAGS.map(|(name, value)| format!("{name}={value}")));
    }
    let rest = others
        .iter()
        .filter(|flag| !forms_cluster || flag.name != "--listen-peer-urls");
    arguments.extend(rest.filter_map(|flag| flag.move_listener()));
    Some(arguments)
}

/// The arguments that start a member. `help` returns the output of the program for these arguments and `--help`.
pub(crate) fn discover_arguments(help: impl Fn(&[&str]) -> Option<String>) -> Option<Vec<String>> {
    let main_help = help(&[])?;
    let is_listed = |name: &&str| {
        let entries = main_help
            .lines()
            .filter(|line| line.starts_with([' ', '\t']));
        entries
            .filter_map(|line| line.split_whitespace().next())
            .any(|word| word.trim_end_matches([',', ':']) == *name)
    };
    let of_subcommand = SUBCOMMANDS.into_iter().filter(is_listed).find_map(|name| {
        let arguments = member_arguments(&help(&[name])?)?;
        Some([vec![name.to_owned()], arguments].concat())
    });
    of_subcommand.or_else(|| member_arguments(&main_help))
}

/// The first version in the output of `--version`.
pub(crate) fn stated_version(output: &str) -> Option<Version> {
    let mut words = output
        .lines()
        .take(3)
        .flat_map(|line| line.split([' ', ',', '(', ')']));
    words.find_map(|word| word.trim_start_matches('v').parse().ok())
}

/// The version of the main module of a Go program, if the module has the program's name.
pub(crate) fn module_version(binary: &Path) -> Option<Version> {
    let content = std::fs::read(binary).ok()?;
    let file = ElfFile64::<Endianness>::parse(content.as_slice()).ok()?;
    let info = String::from_utf8_lossy(file.section_by_name(".go.buildinfo")?.data().ok()?);
    let mut fields = info
        .lines()
        .find_map(|line| line.strip_prefix("mod\t"))?
        .split('\t');
    let (module, version) = (fields.next()?, fields.next()?);
    let name = binary.file_name()?.to_str()?;
    let is_own = module.split('/').skip(1).any(|part| name.starts_with(part));
    version.strip_prefix('v').filter(|_| is_own)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(help: &str) -> Option<String> {
        member_arguments(help).map(|arguments| arguments.join(" "))
    }

    #[test]
    fn flags_are_found_in_the_help_of_common_libraries() {
        for (help, expected) in [
            (
                "OPTIONS:\n   --listen-address value   Where to listen (default: \"0.0.0.0:2379\") [$ADDR]\n   \
                 --metrics-bind-address value   Metrics (default: \":8080\")\n   \
                 --peer-bind-address value   Empty for a single node. Example: 0.0.0.0:3380.\n   --help, -h   show help",
                "--listen-address={client_host}:{client_port} --metrics-bind-address={client_host}:0",
            ),
            (
                "Usage of db:\n  -addr string\n    \taddress (default \":2379\")\n  -dir string\n    \tdirectory\n  \
                 -redis-addr string\n    \tbackend (default \"localhost:6379\")",
                "-addr={client_host}:{client_port} -dir={data_dir}",
            ),
            (
                "Options:\n  -d, --data-dir <DIR>\n          Data\n\n      --client-urls <URLS>\n          Clients\n\n          \
                 [default: http://127.0.0.1:2379]\n      --raft-listen <ADDR>  [default: 127.0.0.1:2380]\n      --wal-dir <DIR>",
                "--client-urls={client_url} --data-dir={data_dir} --raft-listen={peer_host}:{peer_port}",
            ),
            (
                "options:\n  --host HOST  interface\n  -p PORT, --port PORT  port\n  --metrics-port PORT\n  --db-path FILE",
                "--host={client_host} --port={client_port} --metrics-port=0",
            ),
        ] {
            assert_eq!(arguments(help).as_deref(), Some(expected));
        }
        assert_eq!(
            arguments("  --config FILE\n  --peer-addr ADDR\n  --s3-url URL"),
            None
        );
    }

    #[test]
    fn the_subcommand_that_serves_is_found() {
        let help = |arguments: &[&str]| match arguments {
            [] => Some("Commands:\n  backup  Copy data\n  serve   Start a node\n".to_owned()),
            ["serve"] => {
                Some("Flags:\n      --grpc-addr string   (default \"0.0.0.0:7000\")".to_owned())
            }
            other => panic!("{other:?} must not be run"),
        };
        let expected = ["serve", "--grpc-addr={client_host}:{client_port}"];
        assert_eq!(discover_arguments(help).unwrap(), expected);
    }

    #[test]
    fn a_version_is_found_among_other_words() {
        assert_eq!(
            stated_version("db version v1.4.2 (f00d)"),
            Some(Version::new(1, 4, 2))
        );
        assert_eq!(stated_version("db version dev (HEAD)"), None);
    }
}
