//! Suggests an action for an unknown name.

use super::ACTIONS;
use crate::names::{did_you_mean, nearest};

/// The actions by topic.
pub const GROUPS: [(&str, &str); 11] = [
    (
        "processes",
        "kill terminate restart pause resume power_cycle rolling_restart clock",
    ),
    ("network", "cut slow_link drop_connections heal_network"),
    (
        "disks",
        "power_loss disk_fault disk_heal disk_sync damage_files copy_files roll_back flip_bit corrupt_value repair_value",
    ),
    ("functions", "arm disarm release gofail delay_threads"),
    (
        "membership",
        "member_add reuse_address member_promote member_remove member_update move_leader force_new_cluster",
    ),
    (
        "maintenance",
        "compact defragment snapshot backup restore_backup restore restore_options inspect alarm_raise alarm_clear corrupt_alarm",
    ),
    (
        "users",
        "accounts grant_permission revoke_permission auth_disable auth_enable",
    ),
    (
        "releases",
        "swap downgrade downgrade_cancel wait_cluster_version",
    ),
    (
        "load",
        "puts fill_log lease_churn sorted_reads clients_pause clients_resume unhelpful_clients",
    ),
    (
        "clients",
        "flap_connections lose_response compact_past_watches blackhole_member expire_leases expire_tokens",
    ),
    (
        "checks",
        "request expect survey token_lifetime wait_caught_up compare_members heal sleep",
    ),
];

/// The words of operators and other tools, and the actions that they mean.
const USUAL_WORDS: [(&str, &str); 20] = [
    ("skew clock_skew bump_clock strobe_clock time", "clock"),
    (
        "partition isolate blackhole disconnect split network_partition",
        "cut",
    ),
    ("stop shutdown sigterm", "terminate kill"),
    ("crash sigkill kill_9", "kill power_loss"),
    ("start recover", "restart"),
    ("reboot", "rolling_restart power_cycle"),
    ("freeze suspend hang sigstop", "pause"),
    ("unpause continue sigcont", "resume"),
    ("delay latency throttle", "slow_link"),
    ("reconnect unpartition", "heal_network"),
    (
        "wipe truncate corrupt bitflip delete delete_files remove_files",
        "damage_files",
    ),
    ("rollback revert", "roll_back"),
    ("add add_member join add_learner", "member_add"),
    ("remove remove_member", "member_remove"),
    ("promote promote_member", "member_promote"),
    ("transfer_leader transfer_leadership elect", "move_leader"),
    ("upgrade", "swap"),
    ("put write", "puts request"),
    ("wait", "sleep wait_caught_up"),
    ("failpoint breakpoint", "arm gofail"),
];

/// The end of an error message about an unknown action: what it may mean or, failing that, all actions by topic.
pub(crate) fn suggest_action(name: &str) -> String {
    let word = name.to_lowercase().replace(['-', ' '], "_");
    let mut usual = USUAL_WORDS.iter();
    let hint = match usual.find(|(words, _)| words.split(' ').any(|usual| usual == word)) {
        Some((_, actions)) => did_you_mean(actions.split(' ')),
        None => nearest(
            &word,
            &Vec::from_iter(ACTIONS.iter().map(|action| action.name)),
        ),
    };
    if !hint.is_empty() {
        return hint;
    }
    let lines =
        GROUPS.map(|(topic, actions)| format!("\n  {topic}: {}", actions.replace(' ', ", ")));
    format!("; allowed:{}", lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::about;

    #[test]
    fn every_action_has_one_topic_and_no_usual_word_is_an_action() {
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, actions)| actions.split(' ')));
        let mut all = Vec::from_iter(ACTIONS.iter().map(|action| action.name));
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
        for (words, actions) in USUAL_WORDS {
            assert!(
                words.split(' ').all(|word| about(word).is_none()),
                "{words}"
            );
            assert!(
                actions.split(' ').all(|action| about(action).is_some()),
                "{actions}"
            );
        }
    }

    #[test]
    fn only_a_name_without_a_suggestion_gets_the_list() {
        assert_eq!(suggest_action("partition"), r#"; did you mean "cut"?"#);
        assert_eq!(
            suggest_action("Stop"),
            r#"; did you mean "terminate" or "kill"?"#
        );
        assert_eq!(
            suggest_action("member-add").split('"').nth(1),
            Some("member_add")
        );
        assert_eq!(suggest_action("zzz").lines().count(), 1 + GROUPS.len());
    }
}
