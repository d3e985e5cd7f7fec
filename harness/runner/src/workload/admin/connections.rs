//! Opens the harness's connections to members, and shares one for each member and user.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use checker::history::{MaintenanceRequest, Purpose, Request};
use client::caller::Caller;
use client::rpc::{Credentials, Session};
use tokio::sync::Mutex;

use super::Admin;

/// The callers by member, user and number of restores before they were created.
pub(super) type Callers = Arc<Mutex<HashMap<(String, String, u64), Arc<Mutex<Caller>>>>>;

impl Admin {
    /// The shared caller of a user. The caller with the empty name never gets a token, so it is anonymous.
    pub(super) async fn caller(
        &self,
        member: &str,
        user: &str,
    ) -> anyhow::Result<Arc<Mutex<Caller>>> {
        let mut callers = self.callers.lock().await;
        let key = (
            member.to_owned(),
            user.to_owned(),
            self.cluster.storage().restores().load(Ordering::Relaxed),
        );
        if let Some(caller) = callers.get(&key) {
            return Ok(caller.clone());
        }
        let caller = Arc::new(Mutex::new(self.new_caller(member, user).await?));
        let known = self.cluster.roster().names_with_removed().await;
        callers.retain(|(member, _, restores), _| known.contains(member) && *restores == key.2);
        callers.insert(key, caller.clone());
        Ok(caller)
    }

    /// A caller with its own connection.
    pub(super) async fn new_caller(&self, member: &str, user: &str) -> anyhow::Result<Caller> {
        let session = Session::new(&self.cluster.roster().endpoint(member).await?)?;
        let recorder = self.recorder.clone();
        Ok(Caller::new(session, recorder, member, Some(user)))
    }

    /// Opens a separate connection with a small flow-control window, as root if auth is enabled. Fails if the member does
    /// not respond on it.
    pub(crate) async fn open_slow_session(&self, member: &str) -> anyhow::Result<Session> {
        self.connect(
            member,
            Session::with_small_window(&self.cluster.roster().endpoint(member).await?)?,
        )
        .await
    }

    /// Connects a new session to a member, as root if auth is enabled.
    pub(crate) async fn connect(&self, member: &str, session: Session) -> anyhow::Result<Session> {
        let request = if self.auth_is_on() {
            Credentials::of("root").login()
        } else {
            Request::Maintenance(MaintenanceRequest::Status)
        };
        let mut caller = Caller::new(session, self.recorder.clone(), member, None);
        let outcome = self
            .send(&mut caller, Purpose::Watchdog, 0, request)
            .await?;
        anyhow::ensure!(
            outcome.response().is_some(),
            "cannot connect to {member}: {}",
            checker::run::error_text(&outcome)
        );
        Ok(caller.session)
    }
}
