//! Turns the table of actions into *episodes*: a few steps that begin and end on a healthy cluster.
//!
//! An action's episode is its step from the [tours](TOURS), and then the step that undoes it. So a new action needs
//! nothing here, unless it works only in a [sequence](SEQUENCES).

use std::sync::LazyLock;

use scenarios::plan::about;

use super::case::parse_steps;
use crate::tables::TOURS;

/// Actions that no case uses, and why.
pub(super) const OMITTED: [(&str, &str); 4] = [
    ("gofail", "stock releases have no failpoints"),
    ("downgrade", "it needs a second release, and many seconds"),
    (
        "token_lifetime",
        "it waits many seconds for a token to expire",
    ),
    ("survey", "it needs a run without traffic"),
];

/// Flips a bit in an unused part of m3's database. That gives gauntlet an excuse, and the member no reason to fail.
pub(super) const DAMAGE: &str = "do = 'terminate', target = 'm3'
    do = 'damage_files', target = 'm3', paths = 'db', how = 'flip', at = 1
    do = 'restart', target = 'm3'";

pub(super) const DELAYS: &str = "do = 'delay_threads', target = 'all', functions = ['mvcc.(*store).Read', '(*EtcdServer).applyAll']";

pub(super) const BACKUP: &str = "do = 'backup', target = 'm1'";

pub(super) const RESTORE: &str = "do = 'kill', target = 'all'
    do = 'restore_backup', target = 'all'
    do = 'restart', target = 'all'";

/// The settings that actions need.
const SETTINGS: [(&str, &str); 8] = [
    (
        "request rolling_restart",
        "cluster.member = [{ name = 'm1', flags = ['--max-txn-ops=200'], env = ['GOGC=50'] }]",
    ),
    (
        "cut slow_link drop_connections blackhole_member",
        "cluster.peer_proxies = true",
    ),
    (
        "flap_connections lose_response compact_past_watches blackhole_member expire_leases expire_tokens",
        "cluster.client_proxies = true",
    ),
    ("power_loss disk_fault", "cluster.disk = true"),
    ("corrupt_value", "traffic.preload = 1"),
    ("compact_past_watches", "traffic.weights.watch = 100"),
    (
        "expire_leases",
        "traffic = { lease_ttl = '2 s', weights.lease_grant = 50 }",
    ),
    ("lose_response", "traffic.weights.put = 30"),
];

/// Episodes of several actions: the action that decides the topic, the [opening](Episode::opening) and the other steps.
/// `RELEASE` stands for the store's release.
const SEQUENCES: [(&str, &str, &str); 22] = [
("restore_options", "do = 'restore_options', keep_ids = true", "do = 'restore', target = 'm1'"),
    (
        "reuse_address",
        "",
        "do = 'member_add', as = 'old'
        do = 'member_remove', target = 'old'
        do = 'reuse_address', target = 'old'
        do = 'member_add', as = 'successor'
        do = 'member_remove', target = 'successor'",
    ),
    (
        "request",
        "",
        "do = 'request', target = 'm1', send = ['get', 'put']
        do = 'request', target = 'm1', call = 'KV/Put', request = { key = 'YQ==', value = 'MQ==' }
        do = 'request', target = 'm1', call = 'KV/Range', request.key = 'YQ==', response.kvs = [{ value = 'MQ==' }]
        do = 'request', target = 'm1', call = 'KV/Put', request = { key = 'YQ==', lease = 5 }, no_success = '300 ms'",
    ),
    (
        "delay_threads",
        DELAYS,
        "do = 'sleep', when = { hit = 'delays' }, after = '300 ms'",
    ),
    ("restore_backup", BACKUP, RESTORE),
    ("alarm_raise", "do = 'alarm_raise', target = 'm1'", "do = 'alarm_clear', target = 'm1'"),
    ("damage_files", "", DAMAGE),
    (
        "roll_back",
        "",
        "do = 'kill', target = 'm3'
        do = 'copy_files', target = 'm3'
        do = 'damage_files', target = 'm3', paths = 'db', how = 'remove'
        do = 'roll_back', target = 'm3'
        do = 'restart', target = 'm3'",
    ),
    (
        "flip_bit",
        "",
        "do = 'kill', target = 'm1'
        do = 'flip_bit', target = 'm1'
        do = 'flip_bit', target = 'm1'
        do = 'restart', target = 'm1'",
    ),
    (
        "corrupt_value",
        "",
        "do = 'clients_pause'
        do = 'corrupt_value', after = '300 ms', target = 'm1', key = 'preload/000000'
        do = 'repair_value', target = 'm1', key = 'preload/000000'
        do = 'clients_resume'",
    ),
    (
        "disk_fault",
        "",
        "do = 'disk_fault', target = 'm1', fault = 'slow', kind = 'slow_fsync', for = '10 ms', paths = '*.wal'
        do = 'disk_heal', when = { hit = 'slow' }, target = 'm1'
        do = 'disk_sync', target = 'm1'",
    ),
    (
        "arm",
        "",
        "do = 'arm', target = 'm1', fault = 'held', call = 'fdatasync', path = '*.wal', act = 'hold', for = '5 s'
        do = 'release', when = { hit = 'held' }, fault = 'held'
        do = 'disarm', fault = 'held'",
    ),
    (
        "arm",
        "",
        "do = 'arm', target = 'm1', fault = 'crash', call = 'fdatasync', path = '*.wal', act = 'kill'
        do = 'restart', when = { hit = 'crash' }, target = 'm1'",
    ),
    (
        "member_add",
        "",
        "do = 'member_add', as = 'new'
        do = 'wait_caught_up', target = 'new'
        do = 'member_remove', target = 'new'",
    ),
    ("member_promote", "", "do = 'member_promote', target = 'm2'"),
    ("move_leader", "", "do = 'move_leader', target = 'follower'"),
    // After a kill, etcd discards WAL entries that it has applied, and a member that joins later diverges.
    (
        "force_new_cluster",
        "",
        "do = 'clients_pause'
        do = 'terminate', after = '200 ms', target = 'm1'
        do = 'force_new_cluster', target = 'm1'
        do = 'clients_resume'",
    ),
    (
        "grant_permission",
        "do = 'grant_permission', user = 'alice', prefix = 'b/'",
        "do = 'revoke_permission', user = 'alice', prefix = 'b/'",
    ),
    ("auth_disable", "", "do = 'auth_disable'\ndo = 'auth_enable', after = '100 ms'"),
    ("clients_pause", "do = 'clients_pause'", "do = 'clients_resume'"),
    (
        "swap",
        "",
        "do = 'swap', target = 'm1', store = 'etcd@RELEASE'
        do = 'rolling_restart', target = 'm1'",
    ),
    ("downgrade_cancel", "", "do = 'wait_cluster_version'\ndo = 'downgrade_cancel'"),
];

pub(super) struct Episode {
    pub(super) topic: &'static str,
    pub(super) settings: Vec<&'static str>,
    /// First steps, after which other episodes of the topic may run before this one continues.
    pub(super) opening: &'static str,
    pub(super) steps: String,
}

pub(super) static EPISODES: LazyLock<Vec<Episode>> = LazyLock::new(|| {
    let topics = scenarios::TOPICS.into_iter();
    topics
        .flat_map(|(topic, actions)| episodes_of(topic, actions))
        .collect()
});

fn lists(actions: &str, action: &str) -> bool {
    actions.split(' ').any(|listed| listed == action)
}

fn has_action(steps: &str, action: &str) -> bool {
    steps.contains(&format!("do = '{action}'"))
}

fn episodes_of(topic: &'static str, actions: &str) -> Vec<Episode> {
    let episode = |action: &str, opening, steps| Episode {
        topic,
        settings: SETTINGS
            .into_iter()
            .filter(|(actions, _)| lists(actions, action))
            .map(|(_, settings)| settings)
            .collect(),
        opening,
        steps,
    };
    let mut episodes: Vec<_> = SEQUENCES
        .into_iter()
        .filter(|(action, ..)| lists(actions, action))
        .map(|(action, opening, steps)| episode(action, opening, steps.to_owned()))
        .collect();
    for action in actions.split(' ') {
        let is_omitted = OMITTED.iter().any(|(omitted, _)| *omitted == action);
        let is_used = episodes.iter().any(|episode| {
            has_action(episode.opening, action) || has_action(&episode.steps, action)
        });
        if !is_omitted && !is_used {
            episodes.push(episode(action, "", steps_from_tour(action)));
        }
    }
    episodes
}

/// An action's step in the tours, without its ties to the tour, and then the step that undoes it.
fn steps_from_tour(action: &str) -> String {
    let mut lines = TOURS.iter().flat_map(|(_, steps)| steps.lines());
    let line = lines.find(|line| has_action(line, action)).expect(action);
    let mut steps = format!("do = '{action}', after = '50..150 ms'");
    for (field, value) in parse_steps(line).flatten() {
        match field.as_str() {
            "do" | "after" | "when" | "background" | "via" | "as" => {}
            // Every shape has this voter.
            "target" => steps += ", target = 'm1'",
            _ => steps += &format!(", {field} = {value}"),
        }
    }
    // An action that undoes itself needs other values for that.
    if let Some(undo) = about(action).unwrap().until.filter(|undo| *undo != action) {
        steps += &format!("\ndo = '{undo}', after = '200 ms', target = 'm1'");
    }
    steps
}
