//! Lets the harness keep working when the clients of `gauntlet test` enable auth, or they or a step change a password.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::errors::{is_auth_failed, is_auth_not_enabled, is_user_empty};
use checker::history::{Outcome, Request};
use client::rpc::{Credentials, Session, password_name_of};

use super::Admin;

#[derive(Default)]
pub(super) struct ClientAuth {
    /// Whether a client has tried to enable or disable auth.
    may_change: AtomicBool,
    /// The password that a client or a step last set or used, by user. It is kept only in memory.
    passwords: Mutex<HashMap<String, String>>,
}

impl Admin {
    pub(crate) fn expect_auth_changes(&self) {
        self.client_auth.may_change.store(true, Ordering::SeqCst);
    }

    pub(crate) fn set_auth_on(&self, is_on: bool) {
        self.auth_on.store(is_on, Ordering::SeqCst);
    }

    pub(crate) fn set_password(&self, user: &str, password: String) {
        self.passwords().insert(user.to_owned(), password);
    }

    /// False if a step has left the user's password empty, as it does to pass a hash or to add a user without one.
    pub(crate) fn knows_password(&self, user: &str) -> bool {
        self.passwords().get(user).is_none_or(|set| !set.is_empty())
    }

    pub(super) fn passwords(&self) -> MutexGuard<'_, HashMap<String, String>> {
        self.client_auth
            .passwords
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn clients_may_change_auth(&self) -> bool {
        self.client_auth.may_change.load(Ordering::SeqCst)
    }

    /// Adopts the auth state that an error reveals. Returns whether it did, so that the request can be repeated.
    pub(super) fn learn_auth_state(&self, outcome: &Outcome) -> bool {
        let Outcome::Error { code, message, .. } = outcome else {
            return false;
        };
        let is_on = is_user_empty(*code, message);
        let is_revealed = is_on || is_auth_not_enabled(*code, message);
        if is_revealed {
            self.set_auth_on(is_on);
        }
        is_revealed
    }

    /// Whether an error only shows that the harness does not know the password that a client gave to root.
    pub(crate) fn is_locked_out(&self, code: i32, message: &str) -> bool {
        self.clients_may_change_auth()
            && (is_auth_failed(code, message) || is_user_empty(code, message))
    }

    /// Replaces the password that the harness assigns to a user with the one that a client or a step has set.
    pub(super) fn use_changed_password(&self, session: &mut Session, request: &mut Request) {
        if let Request::Authenticate {
            user,
            password: name,
        } = request
            && *name == Credentials::of(user).password_name()
            && let Some(password) = self.passwords().get(user).cloned()
        {
            *name = password_name_of(&password);
            session.set_password(password);
        }
    }
}
