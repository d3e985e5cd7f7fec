//! Injects faults into the links between remote members, and verifies their effects.
//!
//! * `probe` must succeed before the first partition, fail after `partition`, and succeed again after `heal`.
//! * `slow` must print evidence of its change. If the command ignores one of its three parameters, the result says so.
//! * `reset` must print the connections that it closed, at least once per run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use failpoints::network::Slow;
use futures_util::future::join_all;

use super::members::EFFECT_LIMIT;
use super::{POLL, Site, join_all_ok};
use crate::command::{Finished, Hook};
use crate::probe::{Reachability, connect};

/// The names of a link's sender and receiver.
type Link = (String, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    Partition,
    Slow(Slow),
}

pub type LinkFaults = BTreeMap<Link, LinkFault>;

#[derive(Default)]
pub(super) struct LinkState {
    /// The faults that may be in effect.
    active: LinkFaults,
    /// Whether the `probe` command has ever succeeded. Until then, its failure proves nothing.
    has_probe_succeeded: bool,
    /// Whether `probe` has succeeded from a member to its own address.
    can_probe_self: bool,
    has_reset_connections: bool,
}

impl Site {
    /// Makes the faults that `wanted` returns the only ones on links between members. `wanted` is called once earlier
    /// changes to links have finished. Fails if a command fails or has no effect.
    pub async fn set_link_faults(
        &self,
        wanted: impl FnOnce() -> anyhow::Result<LinkFaults>,
    ) -> anyhow::Result<()> {
        let mut state = self.links.lock().await;
        let wanted = &wanted()?;
        let before = state.active.clone();
        let removed = changes(&before, wanted);
        let added = changes(wanted, &before);
        let testable = |faults: &LinkFaults| -> Vec<Link> {
            let partitions = faults
                .iter()
                .filter(|(_, fault)| **fault == LinkFault::Partition);
            let links = partitions.map(|(link, _)| link.clone());
            links
                .filter(|(_, to)| self.update(to, |member| member.may_run))
                .collect()
        };
        let (cut, mut healed) = (testable(&added), testable(&removed));
        healed.retain(|link| !is_partitioned(wanted, link));
        if let Some(link) = cut.iter().find(|link| !is_partitioned(&before, link))
            && !state.has_probe_succeeded
        {
            self.expect_probe(link, true, "before any partition", false)
                .await?;
            state.can_probe_self = self.probe_self(&link.1).await?.status.success();
            state.has_probe_succeeded = true;
        }

        // `heal` removes all of a member's faults, so those that remain are injected again.
        let to_heal = BTreeSet::from_iter(removed.keys().map(|(from, _)| from.clone()));
        let senders = BTreeSet::from_iter(added.keys().map(|(from, _)| from.clone()));
        state.active.extend(added.clone());
        let updates = senders.union(&to_heal).map(|sender| {
            let must_heal = to_heal.contains(sender);
            self.update_sender(sender, must_heal, if must_heal { wanted } else { &added })
        });
        join_all_ok(updates).await?;

        let cut = cut
            .iter()
            .map(|link| (link, false, "after the `partition` command"));
        let healed = healed
            .iter()
            .map(|link| (link, true, "after the `heal` command"));
        let expectations = Vec::from_iter(cut.chain(healed));
        let mut probes = Vec::new();
        for (link, expected, when) in expectations {
            probes.push(self.expect_probe(link, expected, when, state.can_probe_self));
        }
        join_all_ok(probes).await?;
        state.active.clone_from(wanted);
        for sender in &to_heal {
            let has_faults = wanted.keys().any(|(from, _)| from == sender);
            self.update(sender, |member| member.may_have_link_faults = has_faults);
        }
        Ok(())
    }

    /// Injects those of `faults` that are on the links from one member. Its commands run one at a time.
    async fn update_sender(
        &self,
        sender: &str,
        must_heal: bool,
        faults: &LinkFaults,
    ) -> anyhow::Result<()> {
        let remote = self.remote()?;
        self.update(sender, |member| member.may_have_link_faults = true);
        if must_heal {
            self.run("heal", &remote.heal, sender).await?;
        }
        for (link, fault) in faults {
            if link.0 != sender {
                continue;
            }
            match fault {
                LinkFault::Partition => {
                    self.run_on_link("partition", &remote.partition, link, None)
                        .await?
                        .check()?;
                }
                LinkFault::Slow(slow) => {
                    let finished = self
                        .run_on_link("slow", &remote.slow, link, Some(slow))
                        .await?;
                    ensure!(
                        finished.check()?.has_output(),
                        "the `slow` command printed no evidence that it slows the link from {} to {}",
                        link.0,
                        link.1
                    );
                }
            }
        }
        Ok(())
    }

    /// Resets the connections on these links. Fails if the `reset` command has never closed any.
    pub async fn reset_connections(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        let mut state = self.links.lock().await;
        let (remote, start) = (self.remote()?, Instant::now());
        loop {
            let mut resets = Vec::new();
            for link in links {
                resets.push(self.run_on_link("reset", &remote.reset, link, None));
            }
            for finished in join_all(resets).await {
                state.has_reset_connections |= finished?.check()?.has_output();
            }
            if state.has_reset_connections {
                return Ok(());
            }
            // Members may be reconnecting after an earlier fault.
            if start.elapsed() > EFFECT_LIMIT {
                bail!(
                    "the `reset` command had no effect: it must print each connection that it closes, and printed none"
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Probes a link until its sender can, or cannot, connect to its receiver.
    async fn expect_probe(
        &self,
        link: &Link,
        expected: bool,
        when: &str,
        can_probe_self: bool,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            let is_last = start.elapsed() > EFFECT_LIMIT;
            let mut finished = self.probe_link(link).await?;
            if !expected && !finished.status.success() {
                self.verify_probe_works(&link.0, &finished, can_probe_self)
                    .await?;
                // The first failure may have been a brief one of the command itself.
                finished = self.probe_link(link).await?;
            }
            let can_connect = finished.status.success();
            // A receiver that has crashed is reported by the next step on it, or at the end of the run.
            if can_connect == expected || expected && self.has_exited(&link.1).await? {
                return Ok(());
            }
            if is_last {
                let verb = if can_connect { "can still" } else { "cannot" };
                bail!("{} {verb} connect to {} {when}", link.0, link.1);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Runs the `probe` command. Fails unless it exits with 0 or 1.
    async fn probe_link(&self, link: &Link) -> anyhow::Result<Finished> {
        let finished = self
            .run_on_link("probe", &self.remote()?.probe, link, None)
            .await?;
        match finished.status.code() {
            Some(0 | 1) => Ok(finished),
            _ => Err(finished.error()),
        }
    }

    async fn probe_self(&self, member: &str) -> anyhow::Result<Finished> {
        let link = (member.to_owned(), member.to_owned());
        self.run_on_link("probe", &self.remote()?.probe, &link, None)
            .await
    }

    /// Fails if a probe may have `failed` before it tried the link: `kubectl` and `docker` exit with 1 after their own
    /// errors too. The sender must still reach itself or, if that cannot be tested, the probe must have printed no error.
    async fn verify_probe_works(
        &self,
        sender: &str,
        failed: &Finished,
        can_probe_self: bool,
    ) -> anyhow::Result<()> {
        const UNPROVEN: &str =
            "the partition is unproven, because the `probe` command itself may have failed";
        if can_probe_self {
            let control = self.probe_self(sender).await?.check();
            let address = &self.remote()?.host(sender)?.client;
            if control.is_ok() || connect(address).await != Reachability::Refused {
                return control.map(drop).context(UNPROVEN);
            }
        }
        ensure!(!failed.has_error_output(), "{UNPROVEN}: {}", failed.error());
        Ok(())
    }

    async fn run_on_link(
        &self,
        key: &str,
        hook: &Option<Hook>,
        (from, to): &Link,
        slow: Option<&Slow>,
    ) -> anyhow::Result<Finished> {
        let hook = hook.as_ref();
        let hook =
            hook.with_context(|| format!("the `cmd-file:` store file defines no `{key}` command"))?;
        let mut variables = self.variables(from);
        for (name, value) in &self.remote()?.host(to)?.variables {
            variables.insert(format!("to.{name}"), value.clone());
        }
        if let Some(slow) = slow {
            let rate = slow.bytes_per_second.unwrap_or(0);
            variables.insert("delay_us".into(), slow.delay_us.to_string());
            variables.insert("jitter_us".into(), slow.jitter_us.to_string());
            variables.insert("bytes_per_second".into(), rate.to_string());
        }
        let command = hook.command(&variables);
        self.execute(format!("{key} {from} {to}"), from, command)
            .await
    }
}

/// The faults that are in `these` but not in `those`.
fn changes(these: &LinkFaults, those: &LinkFaults) -> LinkFaults {
    let mut changes = these.clone();
    changes.retain(|link, fault| those.get(link) != Some(fault));
    changes
}

/// Whether a link is partitioned in either direction, so that no TCP connection can be opened on it.
fn is_partitioned(faults: &LinkFaults, (from, to): &Link) -> bool {
    let directions = [(from.clone(), to.clone()), (to.clone(), from.clone())];
    let mut directions = directions.iter();
    directions.any(|link| faults.get(link) == Some(&LinkFault::Partition))
}
