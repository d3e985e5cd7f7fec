//! Tracks the changes that external clients make to the cluster itself: auth, membership and alarms.

use std::time::Duration;

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::alarm_request::AlarmAction;
use checker::history::{ClusterRequest, Purpose, Request, Response, UnmodelledEffect};
use client::calls::Call;
use prost::Message as _;

use super::Tap;
use super::calls::CallEnd;
use crate::workload::admin::Admin;

const LIST_LIMIT: Duration = Duration::from_secs(3);

/// A client's request that changes auth, membership or alarms, which the harness must track.
pub(super) enum ClusterChange {
    /// A login or a new password.
    Password {
        user: String,
        password: String,
    },
    Auth {
        enabled: bool,
    },
    MemberRemove {
        id: u64,
    },
    MemberAdd,
    /// A request that can stop the cluster from serving, described as a noun phrase.
    Disruptive(&'static str),
    /// A request that only reads or repairs, although other requests of its gRPC method can be disruptive.
    Harmless,
}

impl ClusterChange {
    pub(super) fn of(call: Call, message: &[u8]) -> Option<Self> {
        let password = |user, password| Self::Password { user, password };
        Some(match call {
            Call::Authenticate => {
                let login = pb::AuthenticateRequest::decode(message).ok()?;
                password(login.name, login.password)
            }
            Call::UserAdd => {
                let user = pb::AuthUserAddRequest::decode(message).ok()?;
                password(user.name, user.password)
            }
            Call::UserChangePassword => {
                let user = pb::AuthUserChangePasswordRequest::decode(message).ok()?;
                password(user.name, user.password)
            }
            Call::AuthEnable => Self::Auth { enabled: true },
            Call::AuthDisable => Self::Auth { enabled: false },
            Call::MemberRemove => Self::MemberRemove {
                id: pb::MemberRemoveRequest::decode(message).ok()?.id,
            },
            Call::MemberAdd => Self::MemberAdd,
            Call::MemberUpdate => Self::Disruptive("MemberUpdate"),
            Call::MemberPromote => Self::Disruptive("MemberPromote"),
            Call::Downgrade => Self::Disruptive("Downgrade"),
            Call::Alarm => match pb::AlarmRequest::decode(message).ok()?.action() {
                AlarmAction::Get => Self::Harmless,
                AlarmAction::Activate | AlarmAction::Deactivate => Self::Disruptive("Alarm"),
            },
            _ => return None,
        })
    }
}

impl Tap {
    /// Prepares the harness for a client's change to the cluster, before the request is forwarded.
    pub(super) async fn prepare_for(&self, change: &ClusterChange) {
        if let ClusterChange::Password { password, .. } = change {
            self.remember_password(password);
        }
        let Some(admin) = self.admin() else {
            return;
        };
        match change {
            ClusterChange::Auth { .. } => admin.expect_auth_changes(),
            ClusterChange::MemberRemove { id } => match admin.cluster().roster().name_of(*id).await
            {
                // This fails only if the member has just been removed.
                Some(name) => drop(admin.cluster().host().expect_end(&name).await),
                // This is the last chance to see whether the command has started the member.
                None => self.reconcile_members(&admin).await,
            },
            _ => {}
        }
    }

    /// Updates the harness's view of the cluster once a client's request has ended, before the response is forwarded.
    pub(super) async fn follow(&self, change: ClusterChange, end: &CallEnd) {
        let Some(admin) = self.admin().filter(|_| !end.is_rejection()) else {
            return;
        };
        let (now, availability) = (self.now(), UnmodelledEffect::Availability);
        match change {
            ClusterChange::Password { user, password }
                if end.is_ok() && user == "root" && !password.is_empty() =>
            {
                admin.set_password("root", password);
            }
            ClusterChange::Auth { enabled } if end.is_ok() => admin.set_auth_on(enabled),
            ClusterChange::MemberRemove { id } if end.is_ok() => {
                if let Some(name) = admin.cluster().roster().name_of(id).await {
                    follow_removal(&admin, &name).await;
                }
            }
            ClusterChange::MemberRemove { .. } => {
                self.state().members_changed_at.get_or_insert(now);
            }
            ClusterChange::MemberAdd => {
                self.state().members_changed_at.get_or_insert(now);
                self.record_unmodelled(now, "MemberAdd", availability).await;
            }
            ClusterChange::Disruptive(what) => {
                self.record_unmodelled(now, what, availability).await
            }
            ClusterChange::Password { .. }
            | ClusterChange::Auth { .. }
            | ClusterChange::Harmless => {}
        }
    }

    /// Reads the member list to find removals whose outcome was unknown, and members that the user's command has
    /// started.
    pub(super) async fn reconcile_members(&self, admin: &Admin) {
        let Some(changed_at) = self.state().members_changed_at else {
            return;
        };
        let list = Request::Cluster(ClusterRequest::List { linearizable: true });
        let Ok(Response::Cluster { members, .. }) =
            admin.insist(Purpose::Watchdog, list, LIST_LIMIT).await
        else {
            let what = "a membership change whose result is unknown";
            return self
                .record_unmodelled(changed_at, what, UnmodelledEffect::Anything)
                .await;
        };
        let names = admin.cluster().roster().names().await;
        for name in &names {
            if members.iter().all(|member| member.name != *name) {
                follow_removal(admin, name).await;
            }
        }
        // A member has a name once it has started. Clients reach it without passing a proxy.
        if members
            .iter()
            .any(|member| !member.name.is_empty() && !names.contains(&member.name))
        {
            self.record_unmodelled(
                changed_at,
                "a member of its own",
                UnmodelledEffect::Anything,
            )
            .await;
        }
    }
}

async fn follow_removal(admin: &Admin, member: &str) {
    if let Err(error) = admin.cluster().follow_removal(member).await {
        admin
            .recorder()
            .fail(format!("cannot follow the removal of {member}: {error:#}"));
    }
}
