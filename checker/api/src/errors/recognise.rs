//! Predicates that recognise specific errors, regardless of the request kind.

use super::code;

macro_rules! recognisers {
    ($($(#[$doc:meta])* $name:ident: $($code:ident $message:literal),+;)+) => {$(
        $(#[$doc])*
        pub fn $name(code: i32, message: &str) -> bool {
            $((code == code::$code && message == $message))||+
        }
    )+
        /// Whether one of this module's predicates recognises the error.
        pub fn is_recognised(code: i32, message: &str) -> bool {
            $($name(code, message))||+
        }
    };
}

recognisers! {
    is_compacted: OUT_OF_RANGE "etcdserver: mvcc: required revision has been compacted";
    is_future_revision: OUT_OF_RANGE "etcdserver: mvcc: required revision is a future revision";
    /// The user lacks a permission. For this error, Maintenance requests return the auth package's internal message,
    /// and Lock and Election requests return the usual message with code Unknown.
    is_permission_denied:
        PERMISSION_DENIED "etcdserver: permission denied",
        UNKNOWN "etcdserver: permission denied",
        UNKNOWN "auth: permission denied";
    /// The member does not know the token, so the client must log in again. For this error, Maintenance requests return
    /// the auth package's internal message.
    is_invalid_auth_token:
        UNAUTHENTICATED "etcdserver: invalid auth token",
        UNKNOWN "auth: invalid auth token";
    /// The token predates the last change to users, roles or permissions, so the client must log in again. For this
    /// error, etcd 3.5.1 returns the auth package's internal message.
    is_auth_old_revision:
        INVALID_ARGUMENT "etcdserver: revision of auth store is old",
        UNKNOWN "auth: revision in header is old";
    /// The request has no credentials while auth is enabled, or adds a user without a name.
    is_user_empty:
        INVALID_ARGUMENT "etcdserver: user name is empty",
        UNKNOWN "auth: user name is empty";
    /// A login had the wrong user name or password.
    is_auth_failed:
        INVALID_ARGUMENT "etcdserver: authentication failed, invalid user ID or password";
    is_auth_not_enabled: FAILED_PRECONDITION "etcdserver: authentication is not enabled";
    /// The lease does not exist. Keep-alive and time-to-live requests instead return a TTL of 0 and -1.
    is_lease_not_found: NOT_FOUND "etcdserver: requested lease not found";
    is_lease_exists: FAILED_PRECONDITION "etcdserver: lease already exists";
    /// The quota is exceeded. The request may still have taken effect.
    is_no_space: RESOURCE_EXHAUSTED "etcdserver: mvcc: database space exceeded";
    /// The member is a learner and does not serve this request.
    is_learner:
        UNAVAILABLE "etcdserver: rpc not supported for learner",
        FAILED_PRECONDITION "etcdserver: rpc not supported for learner";
    is_no_leader: UNAVAILABLE "etcdserver: no leader";
    /// The leader changed while the request waited.
    is_leader_changed: UNAVAILABLE "etcdserver: leader changed";
    /// The receiving member is not the leader.
    is_not_leader: FAILED_PRECONDITION "etcdserver: not leader";
    /// Too many committed entries wait to be applied.
    is_too_many_requests:
        UNKNOWN "etcdserver: too many requests",
        RESOURCE_EXHAUSTED "etcdserver: too many requests";
    /// Too few members have started for a change of membership.
    is_not_enough_started:
        UNKNOWN "etcdserver: re-configuration failed due to not enough started members",
        FAILED_PRECONDITION
            "etcdserver: re-configuration failed due to not enough started members";
    /// The member has not been connected to its peers for long enough for a change of membership.
    is_unhealthy_cluster: UNAVAILABLE "etcdserver: unhealthy cluster";
    is_member_not_found: NOT_FOUND "etcdserver: member not found";
    /// A member with the new member's ID exists.
    is_member_exists: FAILED_PRECONDITION "etcdserver: member ID already exist";
    /// Another member has one of the peer URLs.
    is_peer_url_exists: FAILED_PRECONDITION "etcdserver: Peer URLs already exists";
    /// A peer URL is malformed.
    is_bad_member_urls: INVALID_ARGUMENT "etcdserver: given member URLs are invalid";
    /// The cluster has `--max-learners` learners.
    is_too_many_learners: FAILED_PRECONDITION "etcdserver: too many learner members in cluster";
    /// The target of MoveLeader is not a voter.
    is_bad_transferee: FAILED_PRECONDITION "etcdserver: bad leader transferee";
    /// The learner to be promoted is too far behind the leader.
    is_learner_not_ready: FAILED_PRECONDITION
        "etcdserver: can only promote a learner member which is in sync with leader";
    /// The member to be promoted is not a learner. Also returned by a retry whose first attempt succeeded.
    is_member_not_learner: FAILED_PRECONDITION "etcdserver: can only promote a learner member";
    /// The user or role to add already exists, or the role or permission to revoke is already gone. Returned
    /// by a retry whose first attempt succeeded.
    is_auth_changed_already:
        FAILED_PRECONDITION "etcdserver: user name already exists",
        FAILED_PRECONDITION "etcdserver: role name already exists",
        FAILED_PRECONDITION "etcdserver: role is not granted to the user",
        FAILED_PRECONDITION "etcdserver: permission is not granted to the role";
    /// Another downgrade is already in progress.
    is_downgrade_in_progress:
        FAILED_PRECONDITION "etcdserver: cluster has a downgrade job in progress";
    is_no_downgrade: FAILED_PRECONDITION "etcdserver: no inflight downgrade job";
    /// The member has raised the corruption alarm.
    is_corrupt: DATA_LOSS "etcdserver: corrupt cluster";
}
