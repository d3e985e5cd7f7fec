//! Recognises errors by their message alone, for errors that are wrapped or have no code, such as a watch's
//! `cancel_reason`. Only [`classify`](super::classify) tells whether a request may have taken effect.

pub fn is_no_leader(message: &str) -> bool {
    message.contains("no leader")
}

pub fn is_lease_not_found(message: &str) -> bool {
    message.ends_with("requested lease not found")
}

/// Whether this is a rejection that the Lock and Election services, and renewals, pass on without its code.
pub fn is_wrapped_rejection(message: &str) -> bool {
    let endings = [
        "database space exceeded",
        "corrupt cluster",
        "lease not found",
    ];
    endings.iter().any(|ending| message.ends_with(ending))
}

pub fn is_compacted(message: &str) -> bool {
    message.ends_with("required revision has been compacted")
}

pub fn is_permission_denied(message: &str) -> bool {
    message.ends_with("permission denied")
}

pub fn is_peer_url_taken(message: &str) -> bool {
    message.contains("Peer URLs already exists")
}

pub fn is_bad_downgrade_target(message: &str) -> bool {
    message.contains("invalid downgrade target version")
}

pub fn is_election_without_leader(message: &str) -> bool {
    message == "election: no leader"
}

pub fn is_not_election_leader(message: &str) -> bool {
    message == "election: not leader"
}

/// Whether a Lock call found its key deleted after waiting.
pub fn is_session_expired(message: &str) -> bool {
    message == "mutex: session is expired"
}

pub fn is_from_etcd(message: &str) -> bool {
    message.starts_with("etcdserver: ")
}

/// Whether the client must authenticate again.
pub fn is_stale_token(message: &str) -> bool {
    let errors = [
        "invalid auth token",
        "revision of auth store is old",
        "user name is empty",
    ];
    errors.iter().any(|error| message.ends_with(error))
}

pub fn is_timeout(message: &str) -> bool {
    message.contains("timed out")
}

/// Whether the member seems unable to serve any request.
pub fn is_unavailable(message: &str) -> bool {
    if is_election_without_leader(message)
        || is_not_election_leader(message)
        || is_session_expired(message)
    {
        return false;
    }
    !is_from_etcd(message)
        || is_no_leader(message)
        || is_timeout(message)
        || message.contains("leader changed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_does_not_make_a_member_unavailable() {
        assert!(is_unavailable("etcdserver: request timed out"));
        assert!(is_unavailable("etcdserver: no leader"));
        assert!(is_unavailable("transport is closing"));
        assert!(!is_unavailable("etcdserver: permission denied"));
    }
}
