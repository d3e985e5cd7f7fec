//! Users, roles, permissions and simple tokens, as in etcd's server/auth.
//!
//! The server uses this module as etcd does:
//!
//! * The proposing member hashes the password ([`AuthStore::hash_password`]), so that every member
//!   stores the same hash.
//! * The member that receives a login checks it ([`AuthStore::check_password`]). The token becomes valid
//!   on each member at apply. If the auth revision changed in the meantime, the login is retried.
//! * A token contains the index of the entry that made it valid ([`token_index`]). A lagging member
//!   waits until it has applied that entry before it checks the token.

mod asker;
mod change;
mod password;
mod permissions;
mod token;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use api::pb::authpb::{Role, User};
use prost::Message;

use crate::Error;
use crate::backend::{Backend, Batch, Bucket};
use crate::bugs::{Bug, Bugs};
use crate::harm;
use permissions::{Access, UserPermissions};
use token::Tokens;

pub use asker::Asker;
pub use token::token_index;

/// The name of the superuser, and of the role that permits everything.
const ROOT: &str = "root";

const ENABLED_KEY: &[u8] = b"authEnabled";
const REVISION_KEY: &[u8] = b"authRevision";

/// The user behind a request, and the auth revision at which the user was authenticated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthInfo {
    pub user: String,
    pub revision: u64,
}

#[derive(Default)]
struct State {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
    /// The permission cache: each user's key ranges, rebuilt from the roles after every change.
    granted: HashMap<String, UserPermissions>,
}

/// Users, roles and permissions. Changes arrive through the raft log, so all members apply the same ones.
pub struct AuthStore {
    state: RwLock<State>,
    tokens: Mutex<Tokens>,
    bcrypt_cost: u32,
    bugs: Bugs,
}

impl State {
    fn read(backend: &Backend) -> Self {
        let get = |key| backend.get(Bucket::Auth, key);
        Self {
            enabled: get(ENABLED_KEY).is_some_and(|value| value == [1]),
            revision: get(REVISION_KEY).map_or(0, |value| {
                u64::from_be_bytes(value.try_into().expect("an auth revision of 8 bytes"))
            }),
            users: read_all(backend, Bucket::AuthUsers),
            roles: read_all(backend, Bucket::AuthRoles),
            granted: HashMap::new(),
        }
    }

    fn rebuild_permissions(&mut self) {
        let grant =
            |(name, user): (&String, &User)| (name.clone(), UserPermissions::of(user, &self.roles));
        self.granted = self.users.iter().map(grant).collect();
    }

    fn bump(&mut self, batch: &mut Batch<'_>, bugs: Bugs) {
        self.revision += 1;
        // Planted #11651: the correct code saves the revision in the same transaction as the change.
        if !bugs.has(Bug::AuthRevisionLost) {
            batch.put(Bucket::Auth, REVISION_KEY, &self.revision.to_be_bytes());
        }
    }
}

fn read_all<M: Message + Default>(backend: &Backend, bucket: Bucket) -> BTreeMap<String, M> {
    let read = |(key, value): (Vec<u8>, Vec<u8>)| {
        let name = String::from_utf8(key).expect("a name in the database");
        let value = M::decode(&value[..]).expect("a user or role in the database");
        (name, value)
    };
    let all = backend.range(bucket, &[], None, 0);
    all.into_iter().map(read).collect()
}

fn has_role(user: &User, role: &str) -> bool {
    user.roles.iter().any(|held| held == role)
}

impl AuthStore {
    /// Loads the auth state from the backend; an empty backend starts at auth revision 1. A `bcrypt_cost`
    /// outside 4..=31 is replaced by 10.
    ///
    /// # Panics
    /// If a stored user, role or revision cannot be decoded.
    pub fn open(backend: &Backend, bcrypt_cost: u32, bugs: Bugs) -> Self {
        let mut state = State::read(backend);
        if state.revision == 0 {
            state.revision = 1;
            let first = state.revision.to_be_bytes();
            backend.batch().put(Bucket::Auth, REVISION_KEY, &first);
        }
        state.rebuild_permissions();
        let mut tokens = Tokens::default();
        if state.enabled {
            tokens.enable();
        }
        Self {
            state: RwLock::new(state),
            tokens: Mutex::new(tokens),
            bcrypt_cost: password::cost(bcrypt_cost),
            bugs,
        }
    }

    /// Replaces the clock by which tokens expire.
    #[must_use]
    pub fn with_clock(self, clock: fn() -> Instant) -> Self {
        self.tokens().clock = clock;
        self
    }

    /// Sets how long an unused token stays valid (`--auth-token-ttl`). The default is 5 minutes.
    pub fn set_token_ttl(&self, ttl: Duration) {
        self.tokens().ttl = ttl;
    }

    /// Reloads the auth state after the backend was replaced.
    ///
    /// # Panics
    /// As [`AuthStore::open`].
    pub fn restore(&self, backend: &Backend) {
        let mut fresh = State::read(backend);
        fresh.rebuild_permissions();
        let mut state = self.write();
        // Planted #14571: the correct code rebuilds the permission cache for all users.
        if self.bugs.has(Bug::EmptyPermissions) {
            fresh.granted = std::mem::take(&mut state.granted);
        }
        // Planted #13883: cached users keep their old permissions. The correct code discards them.
        if self.bugs.has(Bug::StalePermissions) {
            fresh.granted.extend(std::mem::take(&mut state.granted));
        }
        *state = fresh;
        if state.enabled {
            self.tokens().enable();
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.read().enabled
    }

    /// The auth revision. Starts at 1 and increases with each change to users, roles or permissions.
    pub fn revision(&self) -> u64 {
        self.read().revision
    }

    pub fn user(&self, name: &str) -> Result<User, Error> {
        let state = self.read();
        state.users.get(name).cloned().ok_or(Error::UserNotFound)
    }

    pub fn role(&self, name: &str) -> Result<Role, Error> {
        let state = self.read();
        state.roles.get(name).cloned().ok_or(Error::RoleNotFound)
    }

    pub fn users(&self) -> Vec<String> {
        self.read().users.keys().cloned().collect()
    }

    pub fn roles(&self) -> Vec<String> {
        self.read().roles.keys().cloned().collect()
    }

    /// Returns the base64-encoded bcrypt hash for the `hashed_password` field of a proposal.
    /// Fails with a message if the password is longer than 72 bytes.
    pub fn hash_password(&self, password: &str) -> Result<String, String> {
        password::hash(password, self.bcrypt_cost)
    }

    /// Checks a password and returns the auth revision at which it was checked. Blocks while bcrypt runs.
    /// Fails with [`Error::AuthNotEnabled`], [`Error::AuthFailed`], [`Error::NoPasswordUser`].
    pub fn check_password(&self, name: &str, password: &str) -> Result<u64, Error> {
        let (user, revision) = {
            let state = self.read();
            if !state.enabled {
                return Err(Error::AuthNotEnabled);
            }
            let user = state.users.get(name).ok_or(Error::AuthFailed)?;
            (user.clone(), state.revision)
        };
        if password::is_passwordless(&user) {
            return Err(Error::NoPasswordUser);
        }
        if password::matches(&user.password, password) {
            Ok(revision)
        } else {
            crate::info!("invalid password", "user-name": name);
            Err(Error::AuthFailed)
        }
    }

    /// Generates the random part of a simple token. The token is not valid until `assign_token` is called.
    pub fn new_token(&self) -> String {
        token::random()
    }

    /// Makes the token `<token>.<index>` valid for this user and returns it. Every member calls this at apply.
    /// Fails with [`Error::AuthNotEnabled`], [`Error::AuthFailed`].
    pub fn assign_token(&self, name: &str, token: &str, index: u64) -> Result<String, Error> {
        let state = self.read();
        if !state.enabled {
            return Err(Error::AuthNotEnabled);
        }
        match state.users.get(name) {
            Some(user) if !password::is_passwordless(user) => {
                let token = format!("{token}.{index}");
                self.tokens().assign(name, &token);
                Ok(token)
            }
            _ => Err(Error::AuthFailed),
        }
    }

    /// Returns the token's user with the current auth revision, and resets the token's TTL. Returns `None`
    /// if the token is invalid or not yet valid; see [`token_index`].
    pub fn info_of(&self, token: &str) -> Option<AuthInfo> {
        let revision = self.revision();
        let user = self.tokens().user_of(token)?;
        Some(AuthInfo { user, revision })
    }

    /// Checks that the user may write the key. All permission checks pass while auth is disabled.
    /// Fails with [`Error::UserEmpty`] without a user, [`Error::AuthOldRevision`], [`Error::PermissionDenied`].
    pub fn may_put(&self, who: &AuthInfo, key: &[u8]) -> Result<(), Error> {
        self.may(who, key, &[], Access::Write)
    }

    pub fn may_range(&self, who: &AuthInfo, key: &[u8], end: &[u8]) -> Result<(), Error> {
        self.may(who, key, end, Access::Read)
    }

    pub fn may_delete(&self, who: &AuthInfo, key: &[u8], end: &[u8]) -> Result<(), Error> {
        self.may(who, key, end, Access::Write)
    }

    fn may(&self, who: &AuthInfo, key: &[u8], end: &[u8], access: Access) -> Result<(), Error> {
        let state = self.read();
        if !state.enabled {
            return Ok(());
        }
        if who.revision == 0 {
            return Err(Error::UserEmpty);
        }
        if who.revision < state.revision {
            crate::warning!(
                "request auth revision is less than current node auth revision",
                "current node auth revision": state.revision,
                "request auth revision": who.revision,
            );
            return Err(Error::AuthOldRevision);
        }
        let user = state.users.get(&who.user).ok_or(Error::PermissionDenied)?;
        if has_role(user, ROOT) {
            return Ok(());
        }
        let granted = state.granted.get(&who.user);
        if harm::is_recorded()
            && granted.is_some_and(|granted| granted.allows(key, end, access))
                != UserPermissions::of(user, &state.roles).allows(key, end, access)
        {
            harm::record(format_args!(
                "the cached permissions of {} are wrong",
                who.user
            ));
        }
        let Some(granted) = granted else {
            crate::warning!("user doesn't exist", "user-name": who.user);
            return Err(Error::PermissionDenied);
        };
        if granted.allows(key, end, access) {
            Ok(())
        } else {
            Err(Error::PermissionDenied)
        }
    }

    /// Checks that the user has the root role.
    /// Fails with [`Error::UserEmpty`], [`Error::UserNotFound`], [`Error::PermissionDenied`].
    pub fn is_admin(&self, who: &AuthInfo) -> Result<(), Error> {
        let state = self.read();
        if !state.enabled {
            return Ok(());
        }
        if who.user.is_empty() {
            return Err(Error::UserEmpty);
        }
        let user = state.users.get(&who.user).ok_or(Error::UserNotFound)?;
        if has_role(user, ROOT) {
            Ok(())
        } else {
            Err(Error::PermissionDenied)
        }
    }

    pub fn has_role(&self, user: &str, role: &str) -> bool {
        let state = self.read();
        state
            .users
            .get(user)
            .is_some_and(|user| has_role(user, role))
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn tokens(&self) -> MutexGuard<'_, Tokens> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
