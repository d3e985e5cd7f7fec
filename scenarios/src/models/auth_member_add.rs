//! A model of etcd's permission cache, and of two bugs that made members disagree on a permission.
//!
//! Each member checks a user's permission itself when it applies an entry, so all must decide alike. Users and roles
//! are in the store, and each member caches every user's permissions in memory. Applying a permission change updates
//! the cache. But a member that joins, or falls behind the leader's compacted log, receives a snapshot instead of
//! entries (`authStore.Recover`, server/auth/store.go).
//!
//! * #14571: 3.4.20, 3.4.21 and 3.5.5 fill the cache after each permission change (the last two also at startup),
//!   and treat an uncached user as having no permissions. `Recover` did not fill it, so a member that joined by
//!   snapshot rejected every user but root.
//! * #13883: up to 3.4.19 and 3.5.4, the cache is filled on a user's first request and cleared after each change.
//!   `Recover` did not clear it, so a member that was partitioned during a change kept the old permission.
//!
//! The model has one key and one user. It omits root, who needs no cache; the auth revision (it is replicated, so all
//! members reject a stale one alike); tokens; and crashes that lose data, which the other model covers.

use stateright::{Model as _, Property};

use super::Bug;
use super::trace::{DescribeModel, pairs};

pub(super) const TITLE: &str =
    "how etcd keeps its permission cache consistent when a member receives a snapshot";

const MEMBERS: u8 = 3;
const ENTRIES: u8 = 4;
const RESTARTS: u8 = 1;

pub(super) const BOUNDS: [(&str, u8); 3] = [
    ("members", MEMBERS),
    ("entries", ENTRIES),
    ("restarts", RESTARTS),
];

pub(super) const BUGS: [Bug; 2] = [
    Bug {
        issue: 14571,
        what: "a snapshot does not fill the permission cache, and uncached users are rejected",
        releases: "3.4.20 to 3.4.21 and 3.5.5",
    },
    Bug {
        issue: 13883,
        what: "a snapshot does not clear the permission cache, which is filled on first use",
        releases: "3.4.0 to 3.4.19 and 3.5.0 to 3.5.4",
    },
];

const AGREE: &str = "members at the same index have the same revision and the same permissions";
const ANSWER: &str = "members at the same index all allow or all reject the user's next write";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Entry {
    /// The user's role may write the key from now on.
    Grant,
    /// The user's role may no longer write the key.
    Revoke,
    Put,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Store {
    index: u8,
    revision: u8,
    allowed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    /// The member's replicated state. `None` until a joining member receives its first snapshot.
    store: Option<Store>,
    /// The user's cached permission, if any.
    cache: Option<bool>,
}

/// The cluster. The first member is the leader; the last joins later.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    log: Vec<Entry>,
    /// The leader's compacted log index. Members behind it receive a snapshot.
    cut: u8,
    members: Vec<Member>,
    restarts: u8,
}

/// A transition of the model. Members are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Propose(Entry),
    Apply(usize),
    CutLog,
    Join,
    Snapshot(usize),
    Restart(usize),
}

/// When the cache of permissions is filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CacheFill {
    /// The cache is filled at startup and after each permission change.
    Eagerly,
    /// The cache is filled on the user's first request, and cleared by a permission change.
    WhenUsed,
}

#[derive(Clone, Debug)]
pub(super) struct Model {
    filled: CacheFill,
    snapshot_leaves_cache: bool,
    /// If set, only this property is checked.
    only: Option<&'static str>,
}

impl Model {
    pub(super) fn new(bug: Option<&Bug>) -> Self {
        Self {
            filled: if bug == Some(&BUGS[1]) {
                CacheFill::WhenUsed
            } else {
                CacheFill::Eagerly
            },
            snapshot_leaves_cache: bug.is_some(),
            only: None,
        }
    }

    /// The cache's content just after it is rebuilt from the store.
    fn rebuilt_cache(&self, store: Store) -> Option<bool> {
        (self.filled == CacheFill::Eagerly).then_some(store.allowed)
    }

    /// Whether the member would allow the user's write.
    fn allows_write(&self, member: &Member) -> Option<bool> {
        let store = member.store?;
        Some(match self.filled {
            CacheFill::Eagerly => member.cache.unwrap_or(false),
            CacheFill::WhenUsed => member.cache.unwrap_or(store.allowed),
        })
    }

    /// Finds two members that have applied the same index but for which `by` returns different values. Also returns
    /// that index.
    fn differing<T: PartialEq>(
        &self,
        state: &State,
        by: impl Fn(&Member, Store) -> T,
    ) -> Option<(usize, usize, u8)> {
        let of = |m: usize| {
            let member = state.members.get(m)?;
            let store = member.store?;
            Some((store.index, by(member, store)))
        };
        pairs(&state.members).find_map(|(a, b)| {
            let ((at, left), (other, right)) = (of(a)?, of(b)?);
            (at == other && left != right).then_some((a, b, at))
        })
    }

    fn disagreeing(&self, state: &State) -> Option<(usize, usize, u8)> {
        self.differing(state, |_, store| store)
    }

    fn inconsistent_permissions(&self, state: &State) -> Option<(usize, usize, u8)> {
        self.differing(state, |member, _| self.allows_write(member))
    }
}

impl stateright::Model for Model {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let store = Store {
            index: 0,
            revision: 1,
            allowed: true,
        };
        let member = Member {
            store: Some(store),
            cache: self.rebuilt_cache(store),
        };
        vec![State {
            log: Vec::new(),
            cut: 0,
            members: vec![member; usize::from(MEMBERS) - 1],
            restarts: 0,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.log.len() < usize::from(ENTRIES) {
            actions.extend([Entry::Put, Entry::Revoke, Entry::Grant].map(Action::Propose));
        }
        let leader = state.members[0].store.map_or(0, |store| store.index);
        actions.extend((state.cut < leader).then_some(Action::CutLog));
        if state.members.len() < usize::from(MEMBERS) {
            actions.push(Action::Join);
        }
        for (m, member) in state.members.iter().enumerate() {
            match member.store {
                Some(store) if store.index >= state.cut => {
                    if usize::from(store.index) < state.log.len() {
                        actions.push(Action::Apply(m));
                    }
                }
                _ => actions.push(Action::Snapshot(m)),
            }
            if state.restarts < RESTARTS && member.store.is_some() {
                actions.push(Action::Restart(m));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let leader = state.members.first()?.store?;
        let mut state = state.clone();
        match action {
            Action::Propose(entry) => state.log.push(entry),
            Action::CutLog => state.cut = leader.index,
            Action::Join => state.members.push(Member {
                store: None,
                cache: None,
            }),
            Action::Apply(m) => {
                let member = state.members.get_mut(m)?;
                let allowed = self.allows_write(member)?;
                let store = member.store.as_mut()?;
                match *state.log.get(usize::from(store.index))? {
                    Entry::Put => {
                        store.revision += u8::from(allowed);
                        if self.filled == CacheFill::WhenUsed {
                            member.cache = Some(allowed);
                        }
                    }
                    change => {
                        store.allowed = change == Entry::Grant;
                        member.cache = self.rebuilt_cache(*store);
                    }
                }
                store.index += 1;
            }
            Action::Snapshot(m) => {
                let member = state.members.get_mut(m)?;
                member.store = Some(leader);
                if !self.snapshot_leaves_cache {
                    member.cache = self.rebuilt_cache(leader);
                }
            }
            Action::Restart(m) => {
                let member = state.members.get_mut(m)?;
                member.cache = self.rebuilt_cache(member.store?);
                state.restarts += 1;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ANSWER, |model: &Self, state| {
                model.inconsistent_permissions(state).is_none()
            }),
            Property::always(AGREE, |model: &Self, state| {
                model.disagreeing(state).is_none()
            }),
            Property::sometimes(
                "every member applies a put after the last member has joined by snapshot",
                |_, state: &State| {
                    state.members.len() == usize::from(MEMBERS)
                        && state.log.last() == Some(&Entry::Put)
                        && state.members.iter().all(|member| {
                            let store = member.store.as_ref();
                            store.is_some_and(|store| store.index == ENTRIES)
                        })
                        && state.cut < ENTRIES
                },
            ),
        ];
        properties.retain(|property| self.only.is_none_or(|only| property.name == only));
        properties
    }

    fn format_action(&self, action: &Action) -> String {
        match *action {
            Action::Propose(entry) => format!("{} is committed", describe(entry)),
            Action::Apply(m) => format!("m{} applies its next entry", m + 1),
            Action::CutLog => "m1 compacts its log up to its applied index".into(),
            Action::Join => format!("m{MEMBERS} joins, with an empty store"),
            Action::Snapshot(m) => format!("m{} gets a snapshot of m1's store", m + 1),
            Action::Restart(m) => format!("m{} restarts", m + 1),
        }
    }

    fn format_step(&self, last: &State, action: Action) -> Option<String> {
        Some(self.lines(&self.next_state(last, action)?).join("\n"))
    }
}

fn describe(entry: Entry) -> &'static str {
    match entry {
        Entry::Grant => "A grant of permission to the user",
        Entry::Revoke => "A revocation of the user's permission",
        Entry::Put => "A put of k by the user",
    }
}

impl DescribeModel for Model {
    fn only(self, property: &'static str) -> Self {
        Self {
            only: Some(property),
            ..self
        }
    }

    fn sentence(&self, before: &State, action: &Action) -> String {
        match *action {
            Action::Propose(entry) => format!(
                "{} is committed as entry {} of the log.",
                describe(entry),
                before.log.len() + 1
            ),
            Action::Apply(m) => {
                let member = before.members.get(m);
                let index = member.and_then(|m| m.store).map_or(0, |store| store.index);
                let put = before.log.get(usize::from(index)) == Some(&Entry::Put);
                let answer = match member.and_then(|member| self.allows_write(member)) {
                    Some(true) if put => ": it allows the put",
                    Some(false) if put => ": it rejects the put",
                    _ => "",
                };
                format!("m{} applies entry {}{answer}.", m + 1, index + 1)
            }
            _ => format!("{}.", self.format_action(action)),
        }
    }

    fn lines(&self, state: &State) -> Vec<String> {
        let members = state.members.iter().enumerate();
        members
            .map(|(m, member)| {
                let may = |yes: bool| if yes { "may write" } else { "may not write" };
                let cache = match member.cache {
                    None => "without the user",
                    Some(yes) => may(yes),
                };
                match member.store {
                    None => format!("m{} store: empty; cache: {cache}", m + 1),
                    Some(store) => format!(
                        "m{} store: index {}, revision {}, the user {}; cache: {cache}",
                        m + 1,
                        store.index,
                        store.revision,
                        may(store.allowed),
                    ),
                }
            })
            .collect()
    }

    fn broken(&self, property: &str, state: &State) -> String {
        let of = |m: usize| &state.members[m];
        let sentence = if property == ANSWER {
            self.inconsistent_permissions(state).map(|(a, b, at)| {
                let says = |m: usize| match self.allows_write(of(m)) {
                    Some(true) => "allow",
                    _ => "reject",
                };
                format!(
                    "Both at index {at}, m{} would {} the user's next put, and m{} would {} it.",
                    a + 1,
                    says(a),
                    b + 1,
                    says(b)
                )
            })
        } else {
            self.disagreeing(state).map(|(a, b, at)| {
                let revision = |m: usize| of(m).store.map_or(0, |store| store.revision);
                format!(
                    "Both at index {at}, m{} is at revision {} and m{} at {}.",
                    a + 1,
                    revision(a),
                    b + 1,
                    revision(b)
                )
            })
        };
        sentence.unwrap_or_default()
    }
}
