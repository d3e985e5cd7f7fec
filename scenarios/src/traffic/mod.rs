//! `[traffic]`: clients and what they do.

mod kinds;
mod profiles;
mod watchers;

use checker::history::is_default;
use serde::{Deserialize, Serialize};

pub use kinds::{Operation, Weights};
pub use profiles::{PROFILES, profile};
pub use watchers::{WatchOf, WatchStart, WatcherPlan};

use crate::Overrides;
use crate::cluster::AuthPlan;
use crate::draw::{Dist, HOUR, MS, SECOND, Unit};
use crate::fields::Fields;
use crate::stream::Stream;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficPlan {
    /// The minimum duration of the traffic, in milliseconds. Clients continue until the last step is done.
    pub time_ms: u64,
    /// Clients' requests time out after this, in milliseconds.
    pub request_timeout_ms: u64,
    /// Keys written before traffic starts, to give the backend some size.
    #[serde(default)]
    pub preload_keys: u32,
    /// Bytes of padding in the preloaded values, if that differs from `value_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preload_bytes: Option<u32>,
    /// Leases granted before traffic starts, each with one key. They outlive the traffic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preload_leases: u32,
    /// Clients that list the preloaded keys in pages during the traffic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preload_listers: u32,
    /// Bytes of padding in each value.
    #[serde(default)]
    pub value_bytes: u32,
    /// If set, one client sends these requests, and there are no other clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<GeneratedRequests>,
    /// The clients' mix of operations.
    pub profile: Profile,
    pub clients: Vec<ClientPlan>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watchers: Vec<WatcherPlan>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GeneratedRequests {
    /// The cases that are derived from the API's descriptors.
    Cover,
}

impl TrafficPlan {
    /// Whether the preload has more than 20,000 keys or 16 MB, or has listers. It is then written in batches and recorded
    /// compactly.
    pub fn has_large_preload(&self) -> bool {
        let padding = self.preload_bytes.unwrap_or(self.value_bytes);
        self.preload_listers > 0
            || self.preload_keys > 20_000
            || u64::from(self.preload_keys) * u64::from(padding) > 16_000_000
    }
}

/// One client, pinned to one member for the whole run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientPlan {
    pub id: u32,
    /// The member that the client sends its requests to. If that member is added later, the client starts then.
    pub member: String,
    /// The seed from which the client's operations are generated, as a decimal string.
    pub seed: String,
    /// The user that the client authenticates as; `None` for an anonymous client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Operations per second; 0 means that each request is sent as soon as the previous one completes.
    #[serde(default)]
    pub rate: u32,
    /// If any are listed, the client sends only these operations of the profile.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<Operation>,
}

impl ClientPlan {
    /// The part of a profile that this client sends. `None` if it is empty, because the store lacks those operations.
    pub fn own_weights(&self, profile: &Profile) -> Option<Weights> {
        let mut own = profile.weights.clone();
        for operation in Operation::ALL {
            if !self.only.is_empty() && !self.only.contains(operation) {
                *own.of_mut(*operation) = 0;
            }
        }
        (own != Weights::none()).then_some(own)
    }
}

/// A mix of operations. Each is sampled with probability weight / sum of weights.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    pub name: String,
    /// Prefixes of the keys used; each key is `prefix` + number.
    pub prefixes: Vec<String>,
    pub keys: u32,
    pub weights: Weights,
    /// Time to live of granted leases, in seconds.
    pub lease_ttl_s: i64,
    /// How long a watch lives, in milliseconds.
    pub watch_ms: u64,
    /// Watches that a client has open at the same time.
    pub watches_max: u32,
    pub range_limit: i64,
    /// If set, keeps keys-only reads away from keys with leases. Keys whose number starts with a digit below this value
    /// never get a lease, and keys-only reads cover only those keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_free_digits: Option<u32>,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            name: "default".into(),
            prefixes: vec!["k/".into()],
            keys: 10,
            weights: Weights::default(),
            lease_ttl_s: 300,
            watch_ms: 500,
            watches_max: 1,
            range_limit: 3,
            lease_free_digits: None,
        }
    }
}

/// The time of the traffic that a scenario or the command line can ask for.
pub(crate) const TIME: std::ops::RangeInclusive<u64> = 0..=168 * HOUR;

pub(crate) fn read(
    mut f: Fields<'_, '_>,
    auth: Option<&AuthPlan>,
    overrides: &Overrides,
) -> TrafficPlan {
    const COUNT: Unit = Unit::Count;
    f.draft.component("traffic");
    let base = f.take("profile").and_then(|field| {
        let known = PROFILES.map(|name| (name, name));
        profile(field.word("profile", &known)?)
    });
    let requests = f.word(
        "requests",
        "kind of requests",
        &[("cover", GeneratedRequests::Cover)],
    );
    let usual_clients = if requests.is_some() {
        Dist::Fixed(0)
    } else {
        Dist::Range(2, 4)
    };
    let time_ms = f.millis("time", TIME, Dist::Range(2 * SECOND, 3 * SECOND));
    let request_timeout_ms = f.millis("request_timeout", 10 * MS..=HOUR, SECOND);
    let clients = f.number("clients", "clients_a_member", COUNT, 0..=64, usual_clients);
    let rate = f.number("rate", "clients.*.rate", COUNT, 0..=100_000, 0) as u32;
    let preload_keys = f.number("preload", "preload_keys", COUNT, 0..=1_000_000, 0) as u32;
    let paddings = Dist::AnyOf([0, 64, 512].map(Dist::Fixed).into());
    let value_bytes = f.count("value_bytes", 0..=1 << 20, paddings) as u32;
    let usual = u64::from(value_bytes);
    let preload_bytes = f.count("preload_bytes", 0..=1 << 20, usual) as u32;
    let preload_leases = f.count("preload_leases", 0..=100_000, 0) as u32;
    let preload_listers = f.count("preload_listers", 0..=16, 0) as u32;
    let profile = profile_of(&mut f, base.unwrap_or_default());
    let readers = f.count("readers", 0..=64, 0);
    let reader_rate = f.count("reader_rate", 0..=100_000, u64::from(rate)) as u32;
    let reader_operations = reader_operations(&mut f, readers, &profile);

    let mut users = f.strings("users").unwrap_or_default();
    if let (Some(auth), true) = (auth, users.is_empty()) {
        users = auth.users.iter().map(|user| user.name.clone()).collect();
    }
    let members = f.draft.cast.members + f.draft.cast.added;
    let pinned = (1..=members)
        .flat_map(|member| (0..(clients + readers) as usize).map(move |c| (member, c)));
    let is_reader = |index| index >= clients as usize;
    let clients: Vec<_> = pinned
        .zip(1..)
        .map(|((member, c), id)| ClientPlan {
            id,
            member: format!("m{member}"),
            seed: Stream::new(f.draft.seed, &format!("client/{id}"))
                .bits()
                .to_string(),
            user: users
                .get(c % users.len().max(1))
                .filter(|user| !user.is_empty())
                .cloned(),
            rate: if is_reader(c) { reader_rate } else { rate },
            only: if is_reader(c) {
                reader_operations.clone()
            } else {
                Vec::new()
            },
        })
        .collect();
    let watchers = watchers::read(
        &mut f,
        &profile.name,
        members,
        clients.len() as u32,
        auth.is_some(),
    );
    f.finish();
    TrafficPlan {
        time_ms: overrides.time_ms.unwrap_or(time_ms),
        request_timeout_ms,
        preload_keys,
        preload_bytes: (preload_bytes != value_bytes).then_some(preload_bytes),
        preload_leases,
        preload_listers,
        value_bytes,
        requests,
        profile,
        clients,
        watchers,
    }
}

fn reader_operations(f: &mut Fields<'_, '_>, readers: u64, profile: &Profile) -> Vec<Operation> {
    let known: Vec<_> = Operation::ALL
        .iter()
        .map(|operation| (operation.name(), *operation))
        .collect();
    let operations = match f.take("reader_operations") {
        Some(field) => field.known(
            &field.string_choices().unwrap_or_default(),
            "operation",
            &known,
        ),
        None => vec![Operation::GetSerializable],
    };
    for operation in &operations {
        if readers > 0 && profile.weights.of(*operation) == 0 {
            f.problem(format!(
                "readers would never send {}; give it a weight in [traffic.weights], or change reader_operations",
                operation.name()
            ));
        }
    }
    operations
}

/// Applies the scenario's settings to a base profile.
fn profile_of(f: &mut Fields<'_, '_>, base: Profile) -> Profile {
    let weights = f.section("weights");
    let path = f.path.len();
    f.path.push_str("profile.");
    let lease_ttl = base.lease_ttl_s as u64 * SECOND;
    let (noted, bounds) = ("lease_ttl_s", SECOND..=24 * HOUR);
    let mut profile = Profile {
        prefixes: f.strings("prefixes").unwrap_or(base.prefixes),
        keys: f.count("keys", 1..=1_000_000, u64::from(base.keys)) as u32,
        lease_ttl_s: f.number("lease_ttl", noted, Unit::Seconds, bounds, lease_ttl) as i64,
        watch_ms: f.millis("watch", MS..=HOUR, base.watch_ms * MS),
        watches_max: f.count("watches_max", 0..=1_000, u64::from(base.watches_max)) as u32,
        range_limit: f.count("range_limit", 1..=1_000_000, base.range_limit as u64) as i64,
        ..base
    };
    let mut weight_fields = f.of(weights, format!("{}weights.", f.path));
    for operation in Operation::ALL {
        let weight = profile.weights.of_mut(*operation);
        *weight = weight_fields.count(operation.name(), 0..=1_000_000, u64::from(*weight)) as u32;
    }
    weight_fields.finish();
    f.path.truncate(path);
    profile
}
