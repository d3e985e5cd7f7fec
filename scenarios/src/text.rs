//! Plans as text: `plan.toml`.

use std::fmt::Write;

use checker::history::limits;
use serde::{Deserialize, Serialize};

use crate::cluster::AuthPlan;
use crate::error::{Error, Problem};
use crate::plan::{ClusterPlan, ConfiguredBy, PLAN_MAJOR, Plan, Profile, Step, TrafficPlan};
use crate::stores::pin::{StoreKind, StorePin};

impl Plan {
    /// Serializes the plan as TOML, with one step, client, sampled choice or expectation per line.
    pub fn to_toml(&self) -> String {
        let Self {
            major,
            minor,
            build,
            scenario,
            shadows_built_in,
            title,
            issue,
            seed,
            seed_scheme,
            store,
            typed,
            drawn,
            rounds,
            more_rounds,
            reached_ms,
            tests,
            cluster,
            auth,
            traffic,
            planted,
            swaps,
            under_test,
            steps,
            limits,
            expect,
        } = self;
        let mut text = String::from(
            "# Everything this run does. To do it again: gauntlet reproduce, with this file's directory.\n",
        );
        for (key, value) in [("major", major), ("minor", minor)] {
            line(&mut text, key, value);
        }
        for (key, value) in [
            ("build", build),
            ("scenario", scenario),
            ("title", title),
            ("issue", issue),
            ("seed", seed),
            ("seed_scheme", seed_scheme),
        ] {
            line(&mut text, key, value);
        }
        if *shadows_built_in {
            line(&mut text, "shadows_built_in", shadows_built_in);
        }
        if !typed.is_empty() {
            line(&mut text, "typed", typed);
        }
        if !tests.is_empty() {
            line(&mut text, "tests", tests);
        }
        list(&mut text, "drawn", drawn);
        if let Some(planted) = planted {
            line(&mut text, "planted", planted);
        }
        if !swaps.is_empty() {
            list(&mut text, "swaps", swaps);
        }
        if let Some(spec) = under_test {
            line(&mut text, "under_test", spec);
        }
        if let Some(ms) = reached_ms {
            line(&mut text, "reached_ms", ms);
        }
        if !rounds.is_empty() {
            line(&mut text, "rounds", rounds);
        }
        list(&mut text, "steps", steps);
        if !limits.is_empty() {
            list(&mut text, "limits", limits);
        }
        list(&mut text, "expect", expect);

        let StorePin {
            spec,
            version,
            sha256,
            kind,
            points,
            is_wrapper,
            without,
            name,
            wrapped_etcd,
            file,
            conforms,
            errors,
        } = store;
        text.push_str("\n[store]\n");
        for (key, value) in [("spec", spec), ("version", version), ("sha256", sha256)] {
            line(&mut text, key, value);
        }
        if *kind != StoreKind::default() {
            line(&mut text, "kind", kind);
        }
        if *points {
            line(&mut text, "points", points);
        }
        if *is_wrapper {
            line(&mut text, "is_wrapper", is_wrapper);
        }
        if !wrapped_etcd.is_empty() {
            line(&mut text, "wrapped_etcd", wrapped_etcd);
        }
        if !without.is_empty() {
            line(&mut text, "without", without);
        }
        if !name.is_empty() {
            line(&mut text, "name", name);
        }
        if !file.is_empty() {
            line(&mut text, "file", file);
        }
        if !conforms.is_empty() {
            line(&mut text, "conforms", conforms);
        }
        if !errors.is_empty() {
            line(&mut text, "errors", errors);
        }

        let ClusterPlan {
            members,
            tls,
            peer_proxies,
            client_proxies,
            network,
            disk,
            heartbeat_ms,
            election_ms,
            snapshot_count,
            flags,
            env,
            member_settings,
            configured_by,
            listeners,
            crash_states,
            crash_model,
            brief_holds,
            shrink,
        } = cluster;
        text.push_str("\n[cluster]\n");
        line(&mut text, "members", members);
        line(&mut text, "tls", tls);
        line(&mut text, "peer_proxies", peer_proxies);
        line(&mut text, "client_proxies", client_proxies);
        line(&mut text, "network", network);
        if let Some(disk) = disk {
            line(&mut text, "disk", disk);
        }
        line(&mut text, "heartbeat_ms", heartbeat_ms);
        line(&mut text, "election_ms", election_ms);
        line(&mut text, "snapshot_count", snapshot_count);
        line(&mut text, "flags", flags);
        line(&mut text, "env", env);
        if !member_settings.is_empty() {
            list(&mut text, "member", member_settings);
        }
        if *configured_by != ConfiguredBy::default() {
            line(&mut text, "configured_by", configured_by);
        }
        if !listeners.is_empty() {
            line(&mut text, "listeners", listeners);
        }
        if *crash_states > 0 {
            line(&mut text, "crash_states", crash_states);
            line(&mut text, "crash_model", crash_model);
        }
        for (key, is_on) in [("brief_holds", brief_holds), ("shrink", shrink)] {
            if *is_on {
                line(&mut text, key, is_on);
            }
        }

        if let Some(AuthPlan { users }) = auth {
            text.push_str("\n[auth]\n");
            list(&mut text, "users", users);
        }

        let TrafficPlan {
            time_ms,
            request_timeout_ms,
            preload_keys,
            preload_bytes,
            preload_leases,
            preload_listers,
            value_bytes,
            profile,
            clients,
            watchers,
        } = traffic;
        text.push_str("\n[traffic]\n");
        line(&mut text, "time_ms", time_ms);
        line(&mut text, "request_timeout_ms", request_timeout_ms);
        line(&mut text, "preload_keys", preload_keys);
        if let Some(bytes) = preload_bytes {
            line(&mut text, "preload_bytes", bytes);
        }
        for (key, count) in [
            ("preload_leases", preload_leases),
            ("preload_listers", preload_listers),
        ] {
            if *count > 0 {
                line(&mut text, key, count);
            }
        }
        line(&mut text, "value_bytes", value_bytes);
        list(&mut text, "clients", clients);
        if !watchers.is_empty() {
            list(&mut text, "watchers", watchers);
        }

        let Profile {
            name,
            prefixes,
            keys,
            weights,
            lease_ttl_s,
            watch_ms,
            watches_max,
            range_limit,
            lease_free_digits,
        } = profile;
        text.push_str("\n[traffic.profile]\n");
        line(&mut text, "name", name);
        line(&mut text, "prefixes", prefixes);
        line(&mut text, "keys", keys);
        line(&mut text, "lease_ttl_s", lease_ttl_s);
        line(&mut text, "watch_ms", watch_ms);
        line(&mut text, "watches_max", watches_max);
        line(&mut text, "range_limit", range_limit);
        if let Some(digits) = lease_free_digits {
            line(&mut text, "lease_free_digits", digits);
        }
        text.push_str("\n[traffic.profile.weights]\n");
        for (operation, weight) in weights.entries() {
            line(&mut text, operation.name(), &weight);
        }
        if let Some(more) = more_rounds {
            text.push_str("\n[more_rounds]\n");
            text += &toml::to_string(more).expect("every value of a plan can be written as TOML");
        }
        text
    }

    /// Parses a plan. `file` is its name in error messages. Unknown fields are ignored, since a newer minor version may
    /// have added them.
    /// Fails with [`Error::File`] if the text is not a plan or has a newer major version, and with [`Error::Plan`] if
    /// the plan cannot be run. Fails with [`Error::Read`] if it exceeds its size limit.
    pub fn from_toml(file: &str, text: &str) -> Result<Self, Error> {
        check_size(file, text, limits::PLAN)?;
        let plan = match split_steps(text).filter(|_| text.len() as u64 > limits::TOML.bytes) {
            Some((head, steps, tail)) => Self::parse_by_line(file, head, steps, tail)?,
            None => Self::parse(file, text)?,
        };
        plan.check()?;
        Ok(plan)
    }

    /// Parses a long plan in little memory.
    fn parse_by_line(file: &str, head: &str, steps: &str, tail: &str) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Line {
            steps: Vec<Step>,
        }
        // Blank lines keep the line numbers in errors.
        let blank = "\n".repeat(steps.lines().count());
        let mut plan = Self::parse(file, &[head, &blank, tail].concat())?;
        for (line, number) in steps.lines().zip(head.lines().count() + 1..) {
            check_size(&format!("line {number} of {file}"), line, limits::TOML)?;
            let text = format!("steps = [\n{line}\n]");
            let parsed: Line = toml::from_str(&text).map_err(|error| Error::File {
                file: file.into(),
                problems: vec![Problem {
                    line: number,
                    ..Problem::from_toml(&text, &error)
                }],
            })?;
            plan.steps.extend(parsed.steps);
        }
        Ok(plan)
    }

    fn parse(file: &str, text: &str) -> Result<Self, Error> {
        check_size(file, text, limits::TOML)?;
        let refuse = |problem| Error::File {
            file: file.into(),
            problems: vec![problem],
        };
        let broken = |error: toml::de::Error| refuse(Problem::from_toml(text, &error));
        let format: FormatVersion = toml::from_str(text).map_err(broken)?;
        if *format.major.get_ref() > PLAN_MAJOR {
            let message = format!(
                "this plan has format version {}.{}; this build reads versions up to {PLAN_MAJOR}.x",
                format.major.get_ref(),
                format.minor
            );
            return Err(refuse(Problem::at(text, format.major.span(), message)));
        }
        toml::from_str(text).map_err(broken)
    }

    /// Converts a TOML value to a plan. It goes through text, so that the large deserializer is compiled only once.
    pub(crate) fn of_value(value: &toml::Value) -> Result<Self, toml::de::Error> {
        let text = toml::to_string(value).expect("every value of a plan can be written as TOML");
        toml::from_str(&text)
    }
}

fn check_size(name: &str, text: &str, limit: limits::Limit) -> Result<(), Error> {
    limit
        .check(text.len() as u64)
        .map_err(|source| Error::Read {
            path: name.into(),
            source,
        })
}

/// Splits a plan, as [`Plan::to_toml`] writes it, before and after the lines of its steps.
fn split_steps(text: &str) -> Option<(&str, &str, &str)> {
    const START: &str = "\nsteps = [\n";
    let (head, rest) = text.split_at(text.find(START)? + START.len());
    let (steps, tail) = rest.split_at(rest.find("\n]\n")? + 1);
    Some((head, steps, tail))
}

/// The version fields, which determine whether the rest of a plan can be read.
#[derive(Deserialize)]
struct FormatVersion {
    major: toml::Spanned<u32>,
    #[serde(default)]
    minor: u32,
}

fn line(text: &mut String, key: &str, value: &impl Serialize) {
    let _ = writeln!(text, "{key} = {}", inline(value));
}

fn list(text: &mut String, key: &str, values: &[impl Serialize]) {
    if values.is_empty() {
        let _ = writeln!(text, "{key} = []");
        return;
    }
    let _ = writeln!(text, "{key} = [");
    for value in values {
        let _ = writeln!(text, "  {},", inline(value));
    }
    text.push_str("]\n");
}

fn inline(value: &impl Serialize) -> String {
    let mut text = String::new();
    match value.serialize(toml::ser::ValueSerializer::new(&mut text)) {
        Ok(_) => text,
        Err(error) => unreachable!("every value of a plan can be written as TOML: {error}"),
    }
}
