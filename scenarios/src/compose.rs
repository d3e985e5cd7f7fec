//! Composes scenario files at random from the table of actions.

use std::fmt::Write as _;

use crate::check::cluster_fit;
use crate::steps::{ACTIONS, About};
use crate::stream::Stream;
use crate::{Overrides, Scenario};

pub(crate) const TITLE: &str = "Faults composed at random";

const FIELDS: &[(&str, &str)] = &[
    ("puts", "count = 50\nprefix = \"k/\""),
    ("fill_log", "megabytes = 70"),
    ("lease_churn", "count = 20\nprefix = \"l/\""),
    ("grant_permission", "user = \"alice\"\nprefix = \"b/\""),
    ("revoke_permission", "user = \"alice\"\nprefix = \"b/\""),
    ("member_add", "as = \"newcomer\""),
    ("cut", "how = [\"reset\", \"blackhole\", \"lossy\"]"),
    ("slow_link", "delay = \"50..200 ms\""),
    ("power_cycle", "down = \"0..200 ms\""),
    ("compact", "behind = \"0..50\""),
];

/// Actions that randomly composed scenarios never use. Most need a specific binary, breakpoint or disk.
const LEFT_OUT: &[&str] = &[
    "arm",
    "disarm",
    "release",
    "gofail",
    "swap",
    "downgrade",
    "downgrade_cancel",
    "wait_cluster_version",
    "disk_fault",
    "disk_heal",
    "power_loss",
    "flip_bit",
    "corrupt_value",
    "restore",
    "request",
    "expect",
    "token_lifetime",
    "force_new_cluster",
    "clients_pause",
    "clients_resume",
    "sleep",
    "heal",
];

/// Optional flags. Each is enabled in one run in four.
const FLAGS: &[&str] = &[
    "--auto-compaction-retention=1s",
    "--backend-batch-interval=10s",
    "--compaction-batch-limit=100",
    "--pre-vote=false",
    "--snapshot-catchup-entries=5",
];

/// The flag for JWT tokens, which may be added if auth is on. It uses the run's TLS keys.
const SIGNED_TOKENS: &str = "--auth-token=jwt,sign-method=ES256,pub-key=public-key,priv-key=key";

/// The maximum number of actions sampled, including those rejected as invalid.
const TRIES: usize = 20;

/// Generates the text of a scenario file. A step that is invalid at its position is discarded and sampled again.
pub fn compose(seed: u64) -> String {
    let mut stream = Stream::new(seed, "compose");
    let mut text = head(seed, &mut stream);
    let actions: Vec<_> = ACTIONS
        .iter()
        .filter(|action| !LEFT_OUT.contains(&action.name) && action.after.is_none())
        .collect();
    let mut steps = 2 + stream.below(4);
    for _ in 0..TRIES {
        let action = actions[stream.below(actions.len() as u64) as usize];
        if let Some(longer) = append_step(&text, action, steps, &mut stream) {
            text = longer;
            steps -= 1;
        }
        if steps == 0 {
            break;
        }
    }
    text + "\n[[step]]\ndo = \"heal\"\n"
}

fn head(seed: u64, stream: &mut Stream) -> String {
    let mut pick = |from: &[&str]| from[stream.below(from.len() as u64) as usize].to_owned();
    let members = pick(&["1", "3", "3", "3", "3", "5"]);
    let profile = pick(&["default", "writes", "watches", "kubernetes", "lists"]);
    // A busy machine is a fault, too.
    let env = pick(&["", "", "", "env = [\"GOMAXPROCS=1\"]\n"]);
    let auth = pick(&["", "", "", "\n[auth.users]\nalice = [\"k/\"]\n"]);
    let tls = if auth.is_empty() {
        pick(&["false", "false", "false", "false", "false", "true"])
    } else {
        pick(&["false", "true"])
    };
    let may_sign = !auth.is_empty() && tls == "true";
    let flags = FLAGS
        .iter()
        .chain(may_sign.then_some(&SIGNED_TOKENS))
        .map(|flag| format!("  [\"\", \"\", \"\", \"{flag}\"],\n"));
    let flags = String::from_iter(flags);
    let profile = if auth.is_empty() {
        profile.as_str()
    } else {
        "auth"
    };
    format!(
        "name = \"composed-{seed}\"\ntitle = \"{TITLE}\"\n\n[cluster]\nmembers = {members}\n\
         peer_proxies = {0}\ntls = {tls}\nsnapshot_count = [50, 1000, 10000]\nflags = [\n{flags}]\n{env}{auth}\n\
         [traffic]\nprofile = \"{profile}\"\ntime = \"2 s\"\nclients = \"2..4\"\n",
        members != "1"
    )
}

/// Appends a step with this action, and the step that undoes it. `None` if the action is invalid here.
fn append_step(text: &str, action: &About, left: u64, stream: &mut Stream) -> Option<String> {
    let name = format!("target{left}");
    let target = ["leader", "follower", "random", "m1"][stream.below(4) as usize];
    let fields = FIELDS.iter().find(|(of, _)| *of == action.name);
    let fields = fields.map_or("", |(_, fields)| fields);
    let step = |target: &str| {
        let wait = 50 * (1 + left);
        format!(
            "{text}\n[[step]]\ndo = \"{}\"\nafter = \"0..{wait} ms\"\n{target}{fields}\n",
            action.name
        )
    };
    let targeted = step(&format!("target = \"{target}\"\nas = \"{name}\"\n"));
    let with_undo = |mut text: String| {
        if let Some(until) = action.until {
            let _ = write!(
                text,
                "\n[[step]]\ndo = \"{until}\"\nafter = \"50..400 ms\"\ntarget = \"{name}\"\n"
            );
        }
        text
    };
    let fits = |text: &String| {
        Scenario::parse("composed.toml", text)
            .and_then(|scenario| crate::plan(&scenario, 0, &Overrides::default()))
            .is_ok_and(|plan| cluster_fit::flaws(&plan).is_empty())
    };
    [with_undo(targeted), step("")].into_iter().find(fits)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    #[ignore = "slow"]
    fn a_composed_scenario_is_valid_and_has_faults() {
        let mut seen = BTreeSet::new();
        for seed in 0..12 {
            let text = compose(seed);
            let scenario = Scenario::parse("composed.toml", &text)
                .unwrap_or_else(|error| panic!("{error}\n{text}"));
            let plan = crate::plan(&scenario, seed, &crate::Overrides::default()).unwrap();
            assert!(plan.steps.len() > 1, "{text}");
            seen.extend(plan.steps.iter().map(|step| step.action.name()));
        }
        assert!(seen.len() > 12, "{seen:?}");
        assert_eq!(compose(3), compose(3));
    }
}
