//! The command that starts a store, with placeholders for what the harness chooses.

use std::path::PathBuf;
use std::sync::Arc;

use deploy::{Text, TextError};
use install::{FlagSet, Spelling};
use semver::Version;

use super::environment::Topology;
use super::host::flags::{Flags, PLACEHOLDERS};

/// The placeholder that expands to all the flags that gauntlet would pass to etcd.
pub(crate) const ETCD_FLAGS: &str = "{etcd_flags}";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// The absolute path of the executable.
    pub binary: PathBuf,
    pub arguments: Template,
    /// The etcd version that the store reports or imitates. Empty if unknown.
    pub version: String,
}

/// A command's arguments. A name in braces is a placeholder that is filled in for each member. `{{` and `}}` are
/// literal braces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    words: Vec<Word>,
    /// The deployment or running cluster, if the store is more than one local process per member.
    topology: Option<Arc<Topology>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Word {
    Own(Text),
    /// An etcd flag, omitted if its value is empty.
    Flag(Text),
    /// The plan's flags as the store spells them, followed by any flags that apply to a single start of the member.
    PlanFlags(FlagSet),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("unknown placeholder {{{name}}}; allowed: {}", allowed())]
    Unknown { name: String },
    #[error(
        "the store's start command must contain {0}, because that value differs for each member"
    )]
    Missing(&'static str),
    #[error("{0}")]
    Syntax(String),
}

impl From<TextError> for TemplateError {
    fn from(error: TextError) -> Self {
        match error {
            TextError::Unknown { name, .. } => Self::Unknown { name },
            TextError::Syntax(message) => Self::Syntax(message),
        }
    }
}

/// The placeholders of every member's command.
pub(crate) fn member_placeholders() -> Vec<String> {
    PLACEHOLDERS.iter().map(ToString::to_string).collect()
}

fn allowed() -> String {
    let places: Vec<_> = PLACEHOLDERS
        .iter()
        .map(|name| format!("{{{name}}}"))
        .chain([ETCD_FLAGS.to_owned()])
        .collect();
    places.join(", ")
}

impl Template {
    /// Splits a command as a shell would, and returns its program and arguments. `{etcd_flags}` expands to the flags
    /// of `release`.
    pub fn parse(command: &str, release: &Version) -> Result<(String, Self), TemplateError> {
        Self::with_flags(command, &FlagSet::of_release(release))
    }

    /// Like [`Template::parse`], for a store with these flags.
    pub fn with_flags(command: &str, flags: &FlagSet) -> Result<(String, Self), TemplateError> {
        let (program, template) = Self::split(command, flags, &member_placeholders())?;
        if !template.uses("data_dir") {
            return Err(TemplateError::Missing("{data_dir}"));
        }
        if !template.uses("client_url") && !template.uses("client_port") {
            return Err(TemplateError::Missing("{client_url} or {client_port}"));
        }
        Ok((program, template))
    }

    /// Splits a command into its program and arguments. The command may use these placeholders, but none is required.
    pub(crate) fn split(
        command: &str,
        flags: &FlagSet,
        placeholders: &[String],
    ) -> Result<(String, Self), TextError> {
        let words = shlex::split(command)
            .ok_or_else(|| TextError::Syntax("the command has an unclosed quote".into()))?;
        let (program, arguments) = words
            .split_first()
            .ok_or_else(|| TextError::Syntax("the command is empty".into()))?;
        let mut words = Vec::new();
        for argument in arguments {
            if argument == ETCD_FLAGS {
                for flag in flags.harness_flags() {
                    words.push(Word::Flag(Text::parse(flag, placeholders)?));
                }
                words.push(Word::PlanFlags(flags.clone()));
            } else if argument.contains(ETCD_FLAGS) {
                return Err(TextError::Syntax(format!(
                    "{ETCD_FLAGS} must be a separate argument, not part of {argument:?}"
                )));
            } else {
                words.push(Word::Own(Text::parse(argument, placeholders)?));
            }
        }
        let topology = None;
        Ok((program.clone(), Self { words, topology }))
    }

    /// An empty command template, for members that gauntlet does not start.
    pub(crate) fn empty() -> Self {
        Self {
            words: Vec::new(),
            topology: None,
        }
    }

    pub(crate) fn with_topology(self, topology: Topology) -> Self {
        let topology = Some(Arc::new(topology));
        Self { topology, ..self }
    }

    pub(crate) fn topology(&self) -> Option<&Topology> {
        self.topology.as_deref()
    }

    /// Whether the start command, or the environment that the `cmd-file:` store file sets for it, has this placeholder.
    pub fn uses(&self, placeholder: &str) -> bool {
        let in_command = self.words.iter().any(|word| match word {
            Word::Own(text) | Word::Flag(text) => text.uses(placeholder),
            Word::PlanFlags(_) => false,
        });
        let deployment = self.topology().and_then(Topology::deployment);
        in_command || deployment.is_some_and(|deployment| deployment.env_uses(placeholder))
    }

    /// Whether arbitrary etcd flags can be passed to a member.
    pub fn takes_etcd_flags(&self) -> bool {
        self.flag_set().is_some()
    }

    /// The store's flags, if it accepts etcd's flags.
    pub fn flag_set(&self) -> Option<&FlagSet> {
        self.words.iter().find_map(|word| match word {
            Word::PlanFlags(flags) => Some(flags),
            Word::Own(_) | Word::Flag(_) => None,
        })
    }

    pub fn fill(&self, member: &Flags<'_>) -> Vec<String> {
        let fill = |text: &Text| text.fill(|name| member.value(name));
        let mut args = Vec::new();
        for word in &self.words {
            match word {
                Word::Own(text) => args.push(fill(text)),
                Word::Flag(text) => {
                    let flag = fill(text);
                    args.extend((!flag.ends_with('=')).then_some(flag));
                }
                Word::PlanFlags(flags) => {
                    for flag in &member.plan.flags_of(member.name) {
                        match flags.spell(flag) {
                            Spelling::Accepted(spelling) => args.push(spelling),
                            Spelling::TooNew => {}
                            // The member must fail with its own error, not run without the flag.
                            Spelling::Rejected(_) => args.push(flag.clone()),
                        }
                    }
                    args.extend(member.further.iter().map(ToString::to_string));
                }
            }
        }
        args
    }
}

#[cfg(test)]
mod tests {

    use scenarios::plan::ClusterPlan;

    use super::*;
    use crate::cluster::tls::MemberFiles;

    fn filled_by(command: &str, release: &str, tls: Option<&MemberFiles>) -> Vec<String> {
        let plan = ClusterPlan {
            members: 1,
            tls: false,
            peer_proxies: true,
            client_proxies: false,
            network: scenarios::plan::Network::Proxies,
            disk: None,
            heartbeat_ms: 50,
            election_ms: 500,
            snapshot_count: 100,
            flags: vec!["--compaction-batch-limit=1".into()],
            env: Vec::new(),
            member_settings: Vec::new(),
            configured_by: scenarios::plan::ConfiguredBy::Flags,
            listeners: Vec::new(),
            crash_states: 0,
            crash_model: Default::default(),
            brief_holds: false,
            shrink: false,
        };
        let (_, template) = Template::parse(command, &release.parse().unwrap()).unwrap();
        template.fill(&Flags {
            name: "m1",
            store_name: "m1",
            data_dir: "d".into(),
            client_port: 1,
            advertised_client_port: 1,
            address: std::net::Ipv4Addr::LOCALHOST,
            peer_port: 2,
            initial_cluster: "m1=http://127.0.0.1:3",
            advertised_peer_port: 3,
            existing: false,
            token: "t",
            tls,
            auth: false,
            plan: &plan,
            further: Vec::new(),
            variables: deploy::Variables::new(),
        })
    }

    fn filled(command: &str) -> Vec<String> {
        filled_by(command, "3.5.16", None)
    }

    #[test]
    fn placeholders_are_filled_without_splitting_arguments() {
        let release = Version::new(3, 5, 16);
        let command = "/opt/foo --data {data_dir} {client_url}";
        let (program, _) = Template::parse(command, &release).unwrap();
        assert_eq!(program, "/opt/foo");
        assert_eq!(
            filled("foo --data '{data_dir}/a b' --at={client_host}:{client_port} \"{{x}}\" ''"),
            ["--data", "d/a b", "--at=127.0.0.1:1", "{x}", ""]
        );
        assert_eq!(
            filled(
                "foo {name} {data_dir} {client_url} {peer_url} {advertised_peer_url} {initial_cluster}"
            ),
            [
                "m1",
                "d",
                "http://127.0.0.1:1",
                "http://127.0.0.1:2",
                "http://127.0.0.1:3",
                "m1=http://127.0.0.1:3"
            ]
        );
    }

    #[test]
    fn every_placeholder_is_filled_and_documented() {
        let text = include_str!("../../../../docs/stores.md");
        for name in PLACEHOLDERS {
            let args = filled(&format!("foo {{data_dir}} {{client_port}} {{{name}}}"));
            let off = name.ends_with("_file") || ["tls", "bcrypt_cost"].contains(name);
            assert_eq!(args[2].is_empty(), off, "{name}: {args:?}");
            assert!(text.contains(&format!("`{{{name}}}`")), "{name}");
        }
        assert!(text.contains(ETCD_FLAGS));
    }

    #[test]
    fn an_etcd_gets_the_flags_of_its_release() {
        let args = filled("etcd {etcd_flags}");
        let has = |args: &[String], flag: &str| args.iter().any(|arg| arg.starts_with(flag));
        // The proxy is advertised, and the member listens behind it.
        assert!(has(&args, "--listen-peer-urls=http://127.0.0.1:2"));
        assert!(has(
            &args,
            "--initial-advertise-peer-urls=http://127.0.0.1:3"
        ));
        assert!(has(&args, "--max-snapshots"));
        assert!(!has(&args, "--bcrypt-cost") && !has(&args, "--cert-file"));
        // The user's flags come last, so they take precedence.
        assert_eq!(
            args.last().unwrap(),
            "--experimental-compaction-batch-limit=1"
        );
        let files = MemberFiles {
            cert: "c".into(),
            key: "k".into(),
            ca: "a".into(),
            ca_pem: String::new(),
            identities: Arc::default(),
            root_certificates: Vec::new(),
        };
        let args = filled_by("etcd {etcd_flags}", "3.8.0", Some(&files));
        assert!(!has(&args, "--trusted-ca-file"));
        assert!(has(&args, "--peer-cert-file=c") && has(&args, "--peer-client-cert-auth=true"));
        assert_eq!(args.last().unwrap(), "--compaction-batch-limit=1");
    }

    #[test]
    fn invalid_templates_are_rejected_with_a_reason() {
        let release = Version::new(3, 5, 16);
        let refusal = |command: &str| Template::parse(command, &release).unwrap_err().to_string();
        assert!(refusal("foo {data}").contains("{data}; allowed: {name}, {data_dir}"));
        assert!(refusal("foo {client_url}").contains("must contain {data_dir}"));
        assert!(refusal("foo {data_dir}").contains("must contain {client_url} or {client_port}"));
        assert!(refusal("foo {data_dir").contains("unmatched"));
        assert!(refusal("foo data_dir}").contains("unmatched"));
        assert!(refusal("foo 'x").contains("quote"));
        assert!(refusal("").contains("empty"));
        assert!(refusal("foo --all={etcd_flags}").contains("separate argument"));
    }
}
