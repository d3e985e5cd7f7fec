//! Watchers: clients that open one watch after another, each on its own connection.

use serde::{Deserialize, Serialize};

use crate::draw::{Dist, HOUR, MS, Unit};
use crate::field::Table;
use crate::fields::Fields;
use crate::stream::Stream;

const EACH_MAX: u64 = 64;

const TOGETHER_MAX: u64 = 64;

const READERS_MAX: u64 = 256;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatcherPlan {
    /// The watcher's client ID. Watchers are numbered after the other clients.
    pub id: u32,
    pub member: String,
    /// The seed of the watcher's random choices, as a decimal string.
    pub seed: String,
    /// How long each watch lives, in milliseconds; 0 means until traffic ends.
    pub lives_ms: u64,
    /// The key ranges to watch. One is sampled for each watch.
    pub of: Vec<WatchOf>,
    /// The start revisions. One is sampled for each watch.
    pub starts: Vec<WatchStart>,
    /// For a watch that starts in the past: how many revisions before the current one it may start.
    pub past: u32,
    /// For a watch that starts in the future: how many revisions after the current one it may start.
    pub future: u32,
    /// Time between requests for progress, in milliseconds; 0 means none.
    #[serde(default)]
    pub progress_ms: u64,
    /// For how many milliseconds after its start a watch is read slowly; 0 means never.
    #[serde(default)]
    pub slow_ms: u64,
    /// The delay between reads while a watch is read slowly (see `slow_ms`), in milliseconds. Unread messages fill the
    /// HTTP/2 stream window, and then the store's own buffers.
    #[serde(default)]
    pub pause_ms: u64,
    /// How many watches share a stream, as those of etcd's own client do.
    #[serde(default = "alone")]
    pub together: u32,
    /// The number of extra clients that repeatedly list all keys over the watcher's connection. Their client IDs follow
    /// the watcher's.
    #[serde(default)]
    pub readers: u32,
    /// The user as whom the watcher and its readers log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The time between the creations of a stream's watches, in milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stagger_ms: u64,
}

fn is_zero(millis: &u64) -> bool {
    *millis == 0
}

fn alone() -> u32 {
    1
}

impl WatcherPlan {
    /// The client IDs of the watcher and of the readers that share its connection.
    pub fn ids(&self) -> impl Iterator<Item = u32> + use<> {
        self.id..=self.id + self.readers
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchOf {
    /// One of the traffic's keys.
    Key,
    /// All keys of a prefix.
    Prefix,
    All,
    /// `compact_rev_key`, with which Kubernetes API servers coordinate compaction.
    Turns,
}

impl WatchOf {
    pub(crate) const NAMED: [(&str, Self); 4] = [
        ("key", Self::Key),
        ("prefix", Self::Prefix),
        ("all", Self::All),
        ("turns", Self::Turns),
    ];

    fn usual() -> Vec<Self> {
        vec![Self::Key, Self::Prefix, Self::All]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchStart {
    /// The watch starts at a uniformly sampled past revision.
    Past,
    Now,
    /// The watch starts at a future revision.
    Future,
    /// The watch starts at the last compacted revision, or at a past revision if there was no compaction.
    Compacted,
    /// The watch starts right after the revision of a list of the same keys, as caches do. The next watch resumes where
    /// this one ended.
    Listed,
}

impl WatchStart {
    pub(crate) const NAMED: [(&str, Self); 5] = [
        ("past", Self::Past),
        ("now", Self::Now),
        ("future", Self::Future),
        ("compacted", Self::Compacted),
        ("listed", Self::Listed),
    ];

    /// The default kinds of start revision for watches. None of them needs a list request first.
    const USUAL: [Self; 4] = [Self::Past, Self::Now, Self::Future, Self::Compacted];
}

/// The settings of a group of watchers. Every member gets `each` such watchers, whose settings are sampled
/// independently.
struct WatcherGroup {
    each: Dist,
    lives: Dist,
    of: Vec<WatchOf>,
    starts: Vec<WatchStart>,
    past: Dist,
    future: Dist,
    progress: Dist,
    slow: Dist,
    pause: Dist,
    together: Dist,
    readers: Dist,
    /// Empty for watchers that do not log in. The default is root if auth is on.
    user: Option<String>,
    stagger: Option<Dist>,
}

/// Reads the scenario's watchers, or takes those of its traffic profile. Their client IDs follow those of the other
/// clients.
pub(super) fn read(
    f: &mut Fields<'_, '_>,
    profile: &str,
    members: u32,
    clients: u32,
    has_auth: bool,
) -> Vec<WatcherPlan> {
    // This notes the bounds of all watchers, including those of a profile.
    let no_fields = Table {
        content: None,
        ..f.table.clone()
    };
    WatcherGroup::read(f.of(no_fields, "traffic.watchers.*."));
    let groups = match f.take("watchers") {
        Some(field) => {
            let tables = field.tables("traffic.watchers", "watchers ").into_iter();
            tables
                .map(|table| WatcherGroup::read(f.of(table, "")))
                .collect()
        }
        None => match profile {
            "watches" => WatcherGroup::usual(),
            "kubernetes" => WatcherGroup::caches(),
            _ => Vec::new(),
        },
    };
    f.draft.component("watchers");
    let mut plans: Vec<WatcherPlan> = Vec::new();
    for (group, number) in groups.iter().zip(1..) {
        let path = format!("traffic.watchers.{number}");
        let each = f.draft.draw(path, &group.each, Unit::Count);
        let user = group.user.as_deref().or(has_auth.then_some("root"));
        for member in 1..=members {
            for _ in 0..each {
                let last = plans.last().map_or(clients, |last| last.id + last.readers);
                let id = last + 1;
                let seed = Stream::new(f.draft.seed, &format!("watcher/{id}")).bits();
                let mut millis = |draw: &Dist| f.draft.draw_one(draw, Unit::Millis);
                let slow_ms = millis(&group.slow);
                plans.push(WatcherPlan {
                    id,
                    member: format!("m{member}"),
                    seed: seed.to_string(),
                    lives_ms: millis(&group.lives),
                    of: group.of.clone(),
                    starts: group.starts.clone(),
                    progress_ms: millis(&group.progress),
                    slow_ms,
                    pause_ms: if slow_ms > 0 { millis(&group.pause) } else { 0 },
                    past: f.draft.draw_one(&group.past, Unit::Count) as u32,
                    future: f.draft.draw_one(&group.future, Unit::Count) as u32,
                    together: f.draft.draw_one(&group.together, Unit::Count) as u32,
                    readers: f.draft.draw_one(&group.readers, Unit::Count) as u32,
                    user: user.filter(|user| !user.is_empty()).map(String::from),
                    stagger_ms: group
                        .stagger
                        .as_ref()
                        .map_or(0, |stagger| f.draft.draw_one(stagger, Unit::Millis)),
                });
            }
        }
    }
    plans
}

impl WatcherGroup {
    fn read(mut f: Fields<'_, '_>) -> Self {
        let time = Unit::Millis;
        let pauses = Dist::Range(100 * MS, 300 * MS);
        let group = Self {
            each: f.draw("each", Unit::Count, 0..=EACH_MAX, 1),
            lives: f.draw("lives", time, 0..=HOUR, 0),
            of: read_options(&mut f, "of", WatchOf::NAMED).unwrap_or_else(WatchOf::usual),
            starts: read_options(&mut f, "start", WatchStart::NAMED)
                .unwrap_or_else(|| WatchStart::USUAL.into()),
            past: f.draw("past", Unit::Count, 1..=1_000_000, 100),
            future: f.draw("future", Unit::Count, 1..=1_000_000, 50),
            progress: f.draw("progress", time, MS..=HOUR, 0),
            slow: f.draw("slow", time, MS..=HOUR, 0),
            pause: f.draw("pause", time, MS..=HOUR, pauses),
            together: f.draw("together", Unit::Count, 1..=TOGETHER_MAX, 1),
            readers: f.draw("readers", Unit::Count, 0..=READERS_MAX, 0),
            user: f.optional("user"),
            stagger: Some(f.draw("stagger", time, MS..=HOUR, 0))
                .filter(|time| *time != Dist::Fixed(0)),
        };
        if group.stagger.is_some() && matches!(group.together, Dist::Fixed(1)) {
            f.problem("stagger needs several watches on a stream; set together to 2 or more");
        }
        f.finish();
        group
    }

    /// The watchers of the `watches` profile: short-lived ones with any range and start that request progress often,
    /// one that lasts for the whole traffic, and a slow reader.
    fn usual() -> Vec<Self> {
        let any = || Self {
            each: Dist::Fixed(2),
            lives: Dist::Range(200 * MS, 800 * MS),
            of: WatchOf::usual(),
            starts: WatchStart::USUAL.into(),
            past: Dist::Fixed(100),
            future: Dist::Fixed(50),
            progress: Dist::Range(20 * MS, 500 * MS),
            slow: Dist::Fixed(0),
            pause: Dist::Fixed(0),
            together: Dist::Fixed(1),
            readers: Dist::Fixed(0),
            user: None,
            stagger: None,
        };
        let whole = Self {
            each: Dist::Fixed(1),
            lives: Dist::Fixed(0),
            starts: vec![WatchStart::Past, WatchStart::Now],
            ..any()
        };
        let slow = Self {
            each: Dist::Fixed(1),
            lives: Dist::Range(1_000 * MS, 2_000 * MS),
            of: vec![WatchOf::Prefix, WatchOf::All],
            slow: Dist::Range(500 * MS, 1_500 * MS),
            pause: Dist::Range(50 * MS, 300 * MS),
            ..any()
        };
        vec![any(), whole, slow]
    }

    /// The watchers of the `kubernetes` profile: API server caches, controllers that keep reconnecting, and a watcher
    /// of the compaction key.
    fn caches() -> Vec<Self> {
        let cache = |each, lives| Self {
            each: Dist::Fixed(each),
            lives,
            of: vec![WatchOf::Prefix],
            starts: vec![WatchStart::Listed],
            past: Dist::Fixed(0),
            future: Dist::Fixed(0),
            progress: Dist::Fixed(100 * MS),
            slow: Dist::Fixed(0),
            pause: Dist::Fixed(0),
            together: Dist::Fixed(1),
            readers: Dist::Fixed(0),
            user: None,
            stagger: None,
        };
        let controllers = Dist::Range(100 * MS, 600 * MS);
        let turns = Self {
            of: vec![WatchOf::Turns],
            progress: Dist::Fixed(0),
            ..cache(1, Dist::Fixed(0))
        };
        vec![cache(5, Dist::Fixed(0)), cache(2, controllers), turns]
    }
}

/// Reads a list of options, one of which is sampled for each watch.
fn read_options<T: Copy, const N: usize>(
    f: &mut Fields<'_, '_>,
    name: &'static str,
    known: [(&str, T); N],
) -> Option<Vec<T>> {
    let field = f.take(name)?;
    let words = field.string_choices().unwrap_or_default();
    Some(field.known(&words, "", &known))
}
