//! Tracks the state of a session's cluster, which decides each request's timeout, user and whether it is sent.

use std::time::Duration;

use client::calls::Call;
use serde_json::Value;

use super::QUIET;
use crate::sequence::{Fault, Line};

/// Request timeouts: the default, and for requests that process the whole database.
const LIMIT: Duration = Duration::from_secs(3);
const WHOLE_LIMIT: Duration = Duration::from_secs(20);
/// How long to wait for a lock, and for the next response on an open stream.
const WAIT: Duration = Duration::from_millis(100);
/// The request timeout while a member is unavailable or being killed.
const ELECTION_LIMIT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SessionStatus {
    /// The number of members that have ever been in the cluster.
    members: u32,
    /// The member that is currently killed, paused or partitioned.
    away: Option<(u32, Fault)>,
    /// A member is being killed during requests.
    crashing: bool,
    /// Whether losing one more voter would lose quorum.
    quorum_at_risk: bool,
    peer_url_changed: bool,
    has_joined_member: bool,
    /// Whether a request has added a member, which is never started and so has no name.
    has_unstarted_member: bool,
    auth_enabled: bool,
    has_unknown_write: bool,
    aborted: bool,
}

impl SessionStatus {
    pub(crate) fn new(members: u32) -> Self {
        Self {
            members,
            quorum_at_risk: members == 1,
            ..Self::default()
        }
    }

    /// Stops the sequence, because a member has exited or the cluster no longer serves.
    pub(crate) fn abort(&mut self) {
        self.aborted = true;
    }

    pub(crate) fn member_joined(&mut self) {
        self.members += 1;
        self.has_joined_member = true;
    }

    pub(crate) fn begin_crash(&mut self) {
        self.crashing = true;
    }

    pub(crate) fn end_crash(&mut self) {
        self.crashing = false;
    }

    pub(crate) fn begin_outage(&mut self, member: u32, fault: Fault) {
        self.away = Some((member, fault));
    }

    pub(crate) fn end_outage(&mut self) -> Option<(u32, Fault)> {
        self.away.take()
    }

    pub(crate) fn write_outcome_unknown(&mut self) {
        self.has_unknown_write = true;
    }

    pub(crate) fn set_auth_enabled(&mut self, enabled: bool) {
        self.auth_enabled = enabled;
    }

    /// Updates the status from the response to a Cluster request. `targets_running` is whether the request named a
    /// running member.
    pub(crate) fn membership_reported(
        &mut self,
        call: Call,
        response: &Value,
        targets_running: bool,
    ) {
        let spare = spare_voters(response).unwrap_or(1);
        self.aborted |= spare < 0;
        if let Some(members) = response["members"].as_array() {
            self.has_unstarted_member = members.iter().any(|member| member["name"].is_null());
        }
        self.quorum_at_risk = spare == 0;
        self.peer_url_changed |= call == Call::MemberUpdate && targets_running;
    }
}

impl SessionStatus {
    pub(crate) fn members(self) -> u32 {
        self.members
    }

    pub(crate) fn is_auth_enabled(self) -> bool {
        self.auth_enabled
    }

    pub(crate) fn is_aborted(self) -> bool {
        self.aborted
    }

    pub(crate) fn is_away(self, member: u32) -> bool {
        self.away.is_some_and(|(away, _)| away == member)
    }

    /// Whether a write may still take effect at any later time.
    pub(crate) fn has_unknown_write(self) -> bool {
        self.has_unknown_write
    }

    /// Whether a running member's peer URL was changed to an address that it does not listen on.
    pub(crate) fn peer_url_changed(self) -> bool {
        self.peer_url_changed
    }

    /// Whether the remaining members would keep quorum and reach each other if one more member failed.
    pub(crate) fn can_spare_member(self) -> bool {
        self.away.is_none() && !self.quorum_at_risk && !self.peer_url_changed
    }

    /// Whether a new member could start. It needs the names of all others, and asks any of them.
    pub(crate) fn can_admit_member(self) -> bool {
        self.away.is_none() && !self.has_unstarted_member && !self.peer_url_changed
    }

    pub(crate) fn has_joined_member(self) -> bool {
        self.has_joined_member
    }

    /// Whether connections may break because gauntlet is killing a member.
    pub(crate) fn expects_exit(self) -> bool {
        self.crashing
    }

    pub(crate) fn expects_timeout(self, call: Call) -> bool {
        self.away.is_some() || call.waits() || call.is_open_ended()
    }

    /// The user who sends this request. Empty means no token.
    pub(crate) fn user(self, line: &Line) -> &str {
        if self.auth_enabled {
            line.user.as_deref().unwrap_or("root")
        } else {
            ""
        }
    }

    /// Whether a request must be skipped because its target member cannot receive it.
    pub(crate) fn skips(self, call: Call, member: u32, clients: u32) -> bool {
        if self.away == Some((member, Fault::Cut)) {
            // A write to a partitioned member could apply later and prevent a single client's state comparison.
            return call.writes() && clients == 1;
        }
        member > self.members || self.is_away(member)
    }

    pub(crate) fn request_timeout(self, call: Call, line: &Line) -> Duration {
        match call {
            // The target has no quorum, or the other members may have to elect a leader.
            _ if self.is_away(line.member) => QUIET,
            _ if self.away.is_some() || self.crashing => ELECTION_LIMIT,
            Call::Defragment | Call::Snapshot => WHOLE_LIMIT,
            // A physical compaction responds only after deleting everything, and it pauses after each batch.
            Call::Compact if line.request["physical"] == true => WHOLE_LIMIT,
            _ if call.waits() || call == Call::Observe => WAIT,
            // Raft drops a configuration change that follows another too closely, by design.
            Call::MemberUpdate if line.is_disruptive() => ELECTION_LIMIT,
            _ => LIMIT,
        }
    }

    pub(crate) fn login_timeout(self) -> Duration {
        if self.away.is_some() { WAIT } else { LIMIT }
    }
}

/// How many more voters can fail before quorum is lost, if the response lists the members. Voters that were added but never
/// started count as failed. A negative result means no quorum, so requests are expected to hang.
fn spare_voters(response: &Value) -> Option<i64> {
    let members = response["members"].as_array()?.iter();
    let voters = members.filter(|member| member["isLearner"] != true);
    let (started, all) = voters.fold((0, 0), |(started, all), member| {
        (started + i64::from(member["name"].is_string()), all + 1)
    });
    Some(started - (all / 2 + 1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_voters_that_never_started_put_quorum_at_risk() {
        let (voter, learner) = (json!({"ID": "9"}), json!({"ID": "9", "isLearner": true}));
        for (started, added, can_spare, is_aborted) in [
            (3, &learner, true, false),
            (3, &voter, false, false),
            (5, &voter, true, false),
            (1, &learner, false, false),
        ] {
            let mut members = vec![json!({"name": "m"}); started];
            members.push(added.clone());
            let mut status = SessionStatus::new(3);
            status.membership_reported(Call::MemberAdd, &json!({"members": members}), true);
            assert_eq!(
                (status.can_spare_member(), status.is_aborted()),
                (can_spare, is_aborted),
                "{started} {added}"
            );
        }
        let mut single = SessionStatus::new(1);
        assert!(!single.can_spare_member());
        single.membership_reported(
            Call::MemberAdd,
            &json!({"members": [{"name": "m"}, voter]}),
            true,
        );
        assert!(single.is_aborted());
    }

    #[test]
    fn changing_a_running_members_peer_url_rules_out_further_outages() {
        let mut status = SessionStatus::new(3);
        status.membership_reported(Call::MemberUpdate, &Value::Null, false);
        assert!(status.can_spare_member());
        status.membership_reported(Call::MemberUpdate, &Value::Null, true);
        status.membership_reported(Call::MemberList, &Value::Null, true);
        assert!(status.peer_url_changed() && !status.can_spare_member());
    }

    #[test]
    fn an_exit_is_expected_only_during_a_crash() {
        let mut status = SessionStatus::new(3);
        assert!(!status.expects_exit());
        status.begin_crash();
        assert!(status.expects_exit());
        status.end_crash();
        assert!(!status.expects_exit());
    }

    #[test]
    fn requests_to_unavailable_members_are_skipped() {
        let mut status = SessionStatus::new(3);
        assert!(status.skips(Call::Range, 4, 1));
        status.member_joined();
        assert!(!status.skips(Call::Range, 4, 1));
        status.begin_outage(2, Fault::Pause);
        assert!(status.skips(Call::Range, 2, 8) && !status.skips(Call::Put, 1, 1));
        status.begin_outage(2, Fault::Cut);
        assert!(status.skips(Call::Put, 2, 1));
        assert!(!status.skips(Call::Put, 2, 8) && !status.skips(Call::Range, 2, 1));
    }

    #[test]
    fn observe_has_time_to_respond_and_then_go_quiet() {
        let observe = Line::new(Call::Observe, Value::Null);
        let timeout = SessionStatus::new(1).request_timeout(Call::Observe, &observe);
        assert!(timeout > 2 * QUIET, "{timeout:?}");
    }

    #[test]
    fn a_timeout_is_a_possible_hang_only_without_an_outage() {
        let put = Line::new(Call::Put, Value::Null);
        let timing = |status: SessionStatus| {
            (
                status.request_timeout(Call::Put, &put),
                status.expects_timeout(Call::Put),
            )
        };
        let mut status = SessionStatus::new(3);
        status.begin_outage(2, Fault::Kill);
        assert_eq!(timing(status), (ELECTION_LIMIT, true));
        assert!(!status.can_spare_member());
        assert_eq!(status.end_outage(), Some((2, Fault::Kill)));
        assert_eq!(timing(status), (LIMIT, false));
        assert!(status.expects_timeout(Call::Lock) && status.expects_timeout(Call::Observe));
    }
}
