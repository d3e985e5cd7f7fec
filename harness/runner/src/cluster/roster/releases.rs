//! Tracks which binary each member runs, and swaps it for the next start.

use anyhow::Context as _;
use semver::Version;

use super::Roster;
use crate::cluster::{Options, Program};

impl Roster {
    /// Makes the member use this store's binary from its next start.
    pub async fn swap(&self, name: &str, store: &str) -> anyhow::Result<String> {
        let program = self.program(store)?;
        let member = &mut *self.member(name).await?;
        member.program.clone_from(program);
        member.is_swapped = true;
        Ok(format!("{name} runs {store} from its next start on"))
    }

    fn program(&self, store: &str) -> anyhow::Result<&Program> {
        let program = self.options.swaps.get(store);
        program.with_context(|| {
            format!(
                "cannot switch a member to {store}: that binary was not prepared before the run"
            )
        })
    }

    pub fn release_of(&self, store: &str) -> anyhow::Result<Version> {
        self.program(store)?.release()
    }

    /// The oldest release that any member will run after its next start.
    pub async fn release(&self) -> anyhow::Result<Version> {
        // A command without a version has that of the etcd that it starts.
        let Options { program, store, .. } = &*self.options;
        if program.version.is_empty()
            && program.arguments.takes_etcd_flags()
            && self.options.swaps.is_empty()
            && let Ok(release) = store.wrapped_etcd.parse()
        {
            return Ok(release);
        }
        let members = self.members.lock().await;
        let present = members.values().filter(|m| m.is_present());
        let releases: anyhow::Result<Vec<_>> = present.map(|m| m.program.release()).collect();
        releases?.into_iter().min().context("there are no members")
    }
}

impl Program {
    fn release(&self) -> anyhow::Result<Version> {
        let release = self.version.parse();
        release.with_context(|| format!("the etcd version of {} is unknown", self.binary.display()))
    }
}
