//! `[cluster]`: members and their flags.

mod member;

use failpoints::disk::Metadata;
use serde::{Deserialize, Serialize};

pub use self::member::MemberSettings;
use crate::Overrides;
use crate::avoid::VERIFY;
use crate::draw::{Dist, MS, SECOND, Unit};
use crate::field::Field;
use crate::fields::Fields;
use crate::names::suggest;
use crate::steps::{MODELS, Network, read_disk};
use crate::stores::flags;

/// Heartbeat interval and election timeout in milliseconds, for scenarios that state none.
const TIMINGS: [(u64, u64); 3] = [(100, 1000), (50, 500), (30, 300)];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterPlan {
    /// The initial number of members. They are named `m1`, `m2`, …
    pub members: u32,
    /// TLS for clients and peers.
    #[serde(default)]
    pub tls: bool,
    /// Whether peer traffic goes through proxies that can inject faults.
    #[serde(default)]
    pub peer_proxies: bool,
    /// Whether client traffic goes through proxies that can inject faults.
    #[serde(default)]
    pub client_proxies: bool,
    #[serde(default)]
    pub network: Network,
    /// If set, members use simulated disks that can lose power, with these durability rules for directory entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Metadata>,
    pub heartbeat_ms: u64,
    pub election_ms: u64,
    pub snapshot_count: u64,
    /// Additional flags for every member.
    #[serde(default)]
    pub flags: Vec<String>,
    /// Environment of every member, each `NAME=value`: variables of the Go runtime, and those of etcd that have no
    /// flag.
    #[serde(default)]
    pub env: Vec<String>,
    /// Further flags and variables of single members.
    #[serde(default, rename = "member", skip_serializing_if = "Vec::is_empty")]
    pub member_settings: Vec<MemberSettings>,
    #[serde(default)]
    pub configured_by: ConfiguredBy,
    /// The listeners of every member besides its advertised client port.
    #[serde(default)]
    pub listeners: Vec<ListenerKind>,
    /// The number of crash states from which members are restarted after the run. With 0, nothing is recorded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub crash_states: u32,
    /// When directory operations become durable in crash states.
    #[serde(default, skip_serializing_if = "is_default")]
    pub crash_model: Metadata,
    /// Whether threads of recorded members are held briefly at some file operations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub brief_holds: bool,
    /// Whether the sizes and intervals that etcd has no flag for are reduced in the members' memory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shrink: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// How members receive their settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfiguredBy {
    #[default]
    Flags,
    /// `--config-file`.
    File,
    /// `ETCD_*` variables.
    Environment,
}

impl ConfiguredBy {
    const ALL: [(&str, Self); 3] = [
        ("flags", Self::Flags),
        ("file", Self::File),
        ("environment", Self::Environment),
    ];
}

/// Parts of the names of flags that a configuration file lacks, or has under an unrelated key.
const NOT_IN_FILE: [&str; 5] = [
    "-crl-file",
    "--raft-",
    "-cert-allowed-",
    "-san-verification",
    "--discovery-",
];

/// An additional listener for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenerKind {
    /// Another port on 127.0.0.1.
    Second,
    /// A Unix socket in the member's directory.
    Unix,
    /// A port on `::1`.
    Ipv6,
    /// A port for HTTP. The client ports then serve only gRPC.
    Http,
    /// A port for `/metrics` and the health checks.
    Metrics,
}

impl ListenerKind {
    const ALL: [Self; 5] = [
        Self::Second,
        Self::Unix,
        Self::Ipv6,
        Self::Http,
        Self::Metrics,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Second => "second",
            Self::Unix => "unix",
            Self::Ipv6 => "ipv6",
            Self::Http => "http",
            Self::Metrics => "metrics",
        }
    }

    /// The flag of etcd that takes the listener's URL.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Second | Self::Unix | Self::Ipv6 => "--listen-client-urls",
            Self::Http => "--listen-client-http-urls",
            Self::Metrics => "--listen-metrics-urls",
        }
    }
}

impl ClusterPlan {
    /// The largest initial number of members.
    pub const MEMBERS_MAX: u32 = 64;
    pub const CRASH_STATES_MAX: u32 = 20_000;

    pub(crate) fn flaws(&self) -> Vec<String> {
        let mut flaws = Vec::new();
        flaws.extend(members(self.members).err());
        if self.election_ms < 5 * self.heartbeat_ms || self.election_ms > 50_000 {
            flaws.push(format!(
                "the election timeout is {} ms at a heartbeat of {} ms; allowed: 5 heartbeats to 50 s",
                self.election_ms, self.heartbeat_ms
            ));
        }
        if self.network == Network::Namespaces && self.peer_proxies {
            flaws.push("peers in namespaces have no proxies; omit peer_proxies".into());
        }
        if self.network == Network::Namespaces && !self.listeners.is_empty() {
            flaws.push("members in namespaces have only one client port; omit listeners".into());
        }
        for kind in ListenerKind::ALL {
            if self
                .listeners
                .iter()
                .filter(|other| **other == kind)
                .count()
                > 1
            {
                flaws.push(format!("listeners repeats {:?}; list it once", kind.name()));
            }
        }
        for name in self.all_flags().map(|flag| flags::name(flag)) {
            if self.configured_by == ConfiguredBy::File
                && NOT_IN_FILE.iter().any(|part| name.contains(part))
            {
                flaws.push(format!(
                    "{name} cannot be written to a configuration file; omit it or configured_by"
                ));
            }
        }
        if self.crash_states > Self::CRASH_STATES_MAX {
            flaws.push(format!(
                "crash_states is {}; allowed: 0 to {}",
                self.crash_states,
                Self::CRASH_STATES_MAX
            ));
        }
        if self.crash_states > 0 && self.network == Network::Namespaces {
            flaws.push("crash states cannot be restarted in network namespaces; omit network or crash_states".into());
        }
        if self.snapshot_count == 0 {
            flaws.push("snapshot_count is 0; allowed: 1 or more".into());
        }
        flaws.extend(self.all_env().filter_map(|entry| variable(entry).err()));
        flaws.extend(member::flaws(&self.member_settings));
        flaws
    }
}

/// The initial number of members that a scenario or the command line can ask for.
pub(crate) const MEMBERS: std::ops::RangeInclusive<u64> = 1..=7;

pub(crate) fn members(members: u32) -> Result<(), String> {
    match members {
        1..=ClusterPlan::MEMBERS_MAX => Ok(()),
        _ => Err(format!(
            "{members} members; allowed: 1 to {}",
            ClusterPlan::MEMBERS_MAX
        )),
    }
}

/// The variables of etcd that do not correspond to a flag.
pub(crate) const ETCD_VARIABLES: [&str; 3] = [VERIFY, "ETCD_CLIENT_DEBUG", "ETCD_UNSUPPORTED_ARCH"];

impl ClusterPlan {
    /// The flags of the members that have no [`MemberSettings`].
    pub fn parsed_flags(&self) -> api::flags::Flags<'_> {
        api::flags::Flags::parse(&self.flags)
    }

    /// The backend quota that the flags set. `None` if it is 0 (the default) or negative (no quota).
    pub fn quota(&self) -> Option<i64> {
        self.parsed_flags().quota()
    }

    /// Whether a variable stands for a flag of etcd. Only plans of old releases of gauntlet have such variables.
    pub(crate) fn has_flag_variables(&self) -> bool {
        let mut names = self.all_env().filter_map(|entry| entry.split('=').next());
        names.any(|name| name.starts_with("ETCD_") && !ETCD_VARIABLES.contains(&name))
    }
}

/// The values of `ETCD_VERIFY` that enable etcd's assertions.
const VERIFY_VALUES: [&str; 4] = ["all", "assert", "lock", "storage_wal"];

/// Validates an environment variable for members. A variable is rejected if etcd has a flag for the same setting.
fn variable(variable: &str) -> Result<(), String> {
    match variable.split_once('=') {
        None | Some(("", _)) => Err(format!(
            "{variable:?} is not of the form NAME=value; allowed: for example \"GOGC=off\""
        )),
        Some((name, _)) if name.starts_with("ETCD_") && !ETCD_VARIABLES.contains(&name) => {
            Err(format!(
                "{name:?} configures the member; use cluster.flags. Allowed here: {}",
                ETCD_VARIABLES.join(", ")
            ))
        }
        Some((VERIFY, value))
            if !value.is_empty() && !VERIFY_VALUES.contains(&&*value.to_lowercase()) =>
        {
            Err(format!(
                "etcd would ignore the {VERIFY} value {value:?}{}, or nothing",
                suggest(value, VERIFY_VALUES)
            ))
        }
        Some(_) => Ok(()),
    }
}

pub(crate) fn read(mut f: Fields<'_, '_>, overrides: &Overrides) -> ClusterPlan {
    f.note_bounds("members", Unit::Count, MEMBERS, None);
    let choices = f.take("members").map(|field| members_of(&field));
    let members = choices.unwrap_or(Dist::Fixed(3));
    let members = f.draft.draw("cluster.members", &members, Unit::Count) as u32;
    let usual = Dist::AnyOf([100, 1_000, 10_000, 100_000].map(Dist::Fixed).into());
    let snapshot_count = f.count("snapshot_count", 1..=1_000_000, usual);
    let (heartbeat_ms, election_ms) = timing(&mut f);
    let plan = ClusterPlan {
        members: overrides.member_count().unwrap_or(members),
        tls: tls(&mut f),
        peer_proxies: f.boolean("peer_proxies", false),
        client_proxies: f.boolean("client_proxies", false),
        network: f
            .word("network", "network", &Network::ALL)
            .unwrap_or_default(),
        disk: f.take("disk").and_then(|field| read_disk(&field)),
        heartbeat_ms,
        election_ms,
        snapshot_count,
        flags: match f.take("flags") {
            Some(field) => flags_of(&mut f, &field),
            None => Vec::new(),
        },
        env: f
            .take("env")
            .map(|field| environment(&field))
            .unwrap_or_default(),
        configured_by: f
            .word("configured_by", "", &ConfiguredBy::ALL)
            .unwrap_or_default(),
        listeners: f
            .take("listeners")
            .map(|field| listeners_of(&field))
            .unwrap_or_default(),
        crash_states: f.take("crash_states").map_or(0, |_| {
            f.count("crash_states", 0..=ClusterPlan::CRASH_STATES_MAX.into(), 0) as u32
        }),
        crash_model: f.word("crash_model", "model", &MODELS).unwrap_or_default(),
        brief_holds: f.boolean("brief_holds", false),
        shrink: f.boolean("shrink", false),
        member_settings: member::read(&mut f),
    };
    f.finish();
    plan
}

/// Reads `tls`, which is a boolean or an array of booleans to choose from.
fn tls(f: &mut Fields<'_, '_>) -> bool {
    let Some(field) = f.take("tls") else {
        return false;
    };
    if field.value.get_ref().as_array().is_none() {
        return field.boolean().unwrap_or_default();
    }
    let elements = field.elements("true or false");
    if elements.is_empty() {
        field.problem("the array is empty; list at least one choice");
        return false;
    }
    let choices: Vec<_> = elements.iter().map(Field::boolean).collect();
    let has_tls = f.draft.pick(&choices).unwrap_or_default();
    f.note("tls", &has_tls.to_string());
    has_tls
}

fn listeners_of(field: &Field<'_>) -> Vec<ListenerKind> {
    let kinds = ListenerKind::ALL.map(|kind| (kind.name(), kind));
    field.known(&field.strings(), "listener", &kinds)
}

fn members_of(field: &Field<'_>) -> Dist {
    const ALLOWED: &str = "1 to 7, or an array of these to choose from";
    let allowed = |draw: &Dist| matches!(draw, Dist::Fixed(members) if MEMBERS.contains(members));
    match field.numbers(ALLOWED) {
        Some(choices) if choices.iter().all(allowed) => return Dist::any_of(choices),
        Some(_) => field.problem(format!("allowed: {ALLOWED}")),
        None => {}
    }
    Dist::Fixed(3)
}

/// Reads the heartbeat interval and election timeout. If the file sets neither, samples both.
fn timing(f: &mut Fields<'_, '_>) -> (u64, u64) {
    let given = ["heartbeat", "election"].map(|name| f.take(name).is_some());
    let stated = (
        f.millis("heartbeat", 5 * MS..=10 * SECOND, 100 * MS),
        f.millis("election", 50 * MS..=50 * SECOND, SECOND),
    );
    if given == [false, false] {
        let (heartbeat, election) = *f.draft.pick(&TIMINGS);
        f.note("heartbeat_ms", &heartbeat.to_string());
        f.note("election_ms", &election.to_string());
        return (heartbeat, election);
    }
    if given != [true, true] {
        f.problem(r#""heartbeat" and "election" go together: set both or neither"#);
    }
    stated
}

/// Reads the members' flags. If an element is an array, one flag is sampled from it; an empty string means no flag.
fn flags_of(f: &mut Fields<'_, '_>, field: &Field<'_>) -> Vec<String> {
    let elements =
        field.elements("an array of flags; a nested array is a random choice among its flags");
    let mut flags = Vec::new();
    for element in elements {
        let choices = element.string_choices().unwrap_or_default();
        if choices.is_empty() {
            continue;
        }
        for choice in choices.iter().filter(|choice| !choice.is_empty()) {
            if let Err(message) = flags::given(choice) {
                element.problem(message);
            }
        }
        let flag = f.draft.pick(&choices).clone();
        if choices.len() > 1 {
            f.note("flags", if flag.is_empty() { "none" } else { &flag });
        }
        flags.extend((!flag.is_empty()).then_some(flag));
    }
    flags
}

fn environment(field: &Field<'_>) -> Vec<String> {
    let variables = field.strings();
    let wrong = variables.iter().filter_map(|entry| variable(entry).err());
    wrong.for_each(|message| field.problem(message));
    variables
}

/// Users and permissions. The harness derives passwords from user names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuthPlan {
    /// Users besides root, which always exists.
    pub users: Vec<UserPlan>,
}

/// A user, who has a role of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserPlan {
    pub name: String,
    /// Key prefixes that the user's role may read and write when traffic starts.
    pub prefixes: Vec<String>,
    /// Key prefixes that the role may write but not read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write_only: Vec<String>,
}
