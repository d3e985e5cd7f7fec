//! Turns the table of actions into *episodes*: a step, together with those that prepare and undo it.
//!
//! An action needs no entry here. By default it runs once, and is followed by the action that its row names as undoing it.

use crate::steps::{ACTIONS, About};

/// Steps are inline tables without their braces. `TARGET` stands for a leader or a follower, and `AWAY` for a name that only
/// this episode binds.
#[derive(Debug)]
pub(super) struct Episode {
    pub(super) name: &'static str,
    pub(super) placement: Placement,
    pub(super) open: Vec<String>,
    /// If the cluster serves between `open` and these steps, other episodes may run there.
    pub(super) close: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// It takes milliseconds, and repeats throughout the scenario.
    Repeated,
    Once,
    /// No later step could rely on the members.
    Last,
}

/// Actions that get no episode of their own. They need a specific binary, breakpoint, file or expectation, test a user's
/// clients, or are part of another episode.
const LEFT_OUT: &str = "arm disarm release gofail delay_threads swap downgrade downgrade_cancel wait_cluster_version \
    disk_fault disk_heal flip_bit unhelpful_clients corrupt_value restore damage_files copy_files restore_options backup \
    request expect token_lifetime survey clients_pause clients_resume sleep heal wait_caught_up revoke_permission \
    alarm_clear auth_enable flap_connections lose_response compact_past_watches blackhole_member expire_leases expire_tokens";

const STOP: &str = "do = 'kill', target = TARGET, as = AWAY";
const RESTART: &str = "do = 'restart', target = AWAY";
const BACKUP: &str = "do = 'backup', target = TARGET";
const REMOVE: &str = "do = 'member_remove', target = AWAY";

type Steps = &'static [&'static str];

/// Names, placements, and the steps that open and close an episode. A name that is not an action's adds an episode.
const EPISODES: &[(&str, Placement, Steps, Steps)] = {
    use Placement::{Last, Once, Repeated};
    &[
        (
            "defragment",
            Repeated,
            &["do = 'defragment', target = TARGET"],
            &[],
        ),
        (
            "snapshot",
            Repeated,
            &["do = 'snapshot', target = TARGET"],
            &[],
        ),
        (
            "inspect",
            Repeated,
            &["do = 'inspect', target = TARGET"],
            &[],
        ),
        (
            "compact",
            Repeated,
            // A compaction fails if nothing was written yet.
            &[
                "do = 'puts', count = 2, prefix = 'k/'",
                "do = 'compact', after = '0..10 ms', behind = '0..1'",
            ],
            &[],
        ),
        (
            "puts",
            Repeated,
            &["do = 'puts', count = 4, prefix = 'k/'"],
            &[],
        ),
        (
            "lease_churn",
            Repeated,
            &["do = 'lease_churn', count = 1, prefix = 'k/'"],
            &[],
        ),
        ("accounts", Once, &["do = 'accounts', count = 2"], &[]),
        (
            "grant_permission",
            Repeated,
            &["do = 'grant_permission', user = 'bob', prefix = 'more/'"],
            &["do = 'revoke_permission', user = 'bob', prefix = 'more/'"],
        ),
        (
            "move_leader",
            Repeated,
            &["do = 'move_leader', target = 'follower'"],
            &["do = 'wait_caught_up', target = 'all'"],
        ),
        (
            "slow_handover",
            Repeated,
            &[
                "do = 'slow_link', target = 'follower', as = AWAY, delay = '10..30 ms'",
                "do = 'move_leader', target = AWAY",
            ],
            &[
                "do = 'heal_network', after = '100 ms', target = AWAY",
                "do = 'wait_caught_up', target = 'all'",
            ],
        ),
        (
            "alarm_raise",
            Once,
            &[
                "do = 'alarm_raise', target = 'm1'",
                "do = 'alarm_clear', target = 'm1'",
            ],
            &[],
        ),
        (
            "auth_disable",
            Once,
            &["do = 'auth_disable'", "do = 'auth_enable'"],
            &[],
        ),
        ("fill_log", Once, &["do = 'fill_log', megabytes = 2"], &[]),
        (
            "pause",
            Once,
            &[
                "do = 'pause', target = TARGET, as = AWAY",
                "do = 'resume', after = '50..800 ms', target = AWAY",
            ],
            &[],
        ),
        (
            "cut",
            Once,
            &["do = 'cut', target = TARGET, as = AWAY, how = ['reset', 'blackhole', 'lossy']"],
            &["do = 'heal_network', after = '50..800 ms', target = AWAY"],
        ),
        (
            "slow_link",
            Once,
            &["do = 'slow_link', target = TARGET, as = AWAY, delay = '10..60 ms'"],
            &["do = 'heal_network', after = '200..400 ms', target = AWAY"],
        ),
        (
            "fall_behind",
            Once,
            &[
                "do = 'cut', target = 'follower', as = AWAY",
                "do = 'puts', count = 60, prefix = 'k/'",
            ],
            &["do = 'heal_network', target = AWAY"],
        ),
        (
            "member_add",
            Once,
            &["do = 'member_add', as = AWAY"],
            &[REMOVE],
        ),
        (
            "member_promote",
            Once,
            &["do = 'member_add', learner = true, as = AWAY"],
            &["do = 'member_promote', target = AWAY", REMOVE],
        ),
        (
            "member_remove",
            Last,
            &["do = 'member_remove', target = TARGET, as = AWAY", RESTART],
            &[],
        ),
        (
            "force_new_cluster",
            Last,
            &[
                "do = 'move_leader', target = 'follower'",
                "do = 'clients_pause'",
                "do = 'force_new_cluster', after = '0..1200 ms', target = 'leader'",
                "do = 'clients_resume'",
            ],
            &[],
        ),
        (
            "remove_files",
            Last,
            &[
                STOP,
                "do = 'damage_files', target = AWAY, paths = ['*', 'db', 'wal'], how = 'remove'",
                RESTART,
            ],
            &[],
        ),
        (
            "damage_wal",
            Last,
            &[
                STOP,
                "do = 'damage_files', target = AWAY, paths = '*.wal', files = 'last', how = ['truncate', 'flip', 'zero'], at = '0..99'",
                RESTART,
            ],
            &[],
        ),
        (
            "damage_database",
            Last,
            &[
                STOP,
                "do = 'damage_files', target = AWAY, paths = 'db', how = ['truncate', 'flip', 'zero'], at = '0..99'",
                RESTART,
            ],
            &[],
        ),
        (
            "roll_back",
            Last,
            &[
                "do = 'copy_files', target = 'all'",
                STOP,
                "do = 'roll_back', target = AWAY",
                RESTART,
            ],
            &[],
        ),
        (
            "restore_backup",
            Last,
            &[
                BACKUP,
                "do = 'kill', target = 'all'",
                "do = 'restore_backup', target = 'all'",
                "do = 'restart', target = 'all'",
            ],
            &[],
        ),
        (
            "restore_one_member",
            Last,
            &[
                BACKUP,
                STOP,
                "do = 'restore_backup', target = AWAY",
                RESTART,
            ],
            &[],
        ),
    ]
};

pub(super) fn all() -> impl Iterator<Item = Episode> {
    let to_vec = |steps: Steps| steps.iter().map(|step| (*step).to_owned()).collect();
    let listed = EPISODES
        .iter()
        .map(move |(name, placement, open, close)| Episode {
            name,
            placement: *placement,
            open: to_vec(open),
            close: to_vec(close),
        });
    let others = ACTIONS.iter().filter(|action| {
        action.after.is_none()
            && LEFT_OUT.split_whitespace().all(|name| name != action.name)
            && EPISODES.iter().all(|(name, ..)| *name != action.name)
    });
    listed.chain(others.map(default_episode))
}

fn default_episode(action: &'static About) -> Episode {
    let step = format!("do = '{}'", action.name);
    let file = format!("name = 's'\ntitle = 'S'\nstep = [{{ {step} }}]");
    let needs_target = crate::Scenario::built_in("s.toml", &file).is_err();
    let undo = |until| format!("do = '{until}', target = AWAY");
    Episode {
        name: action.name,
        placement: Placement::Once,
        open: vec![if needs_target {
            format!("{step}, target = TARGET, as = AWAY")
        } else {
            step
        }],
        close: action.until.map(undo).into_iter().collect(),
    }
}
