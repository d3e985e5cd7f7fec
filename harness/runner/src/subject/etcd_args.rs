//! Applies a job's `--etcd-arg` flags to its stores.

use install::Spelling;
use scenarios::plan::StoreKind;
use scenarios::stores::flags;

use super::{Subject, embedded_takes};
use crate::system::usage::usage;

impl Subject {
    /// Passes these flags to every member of every run. A flag that the store rejects is a usage error.
    pub fn with_etcd_args(mut self, etcd_args: &[String]) -> anyhow::Result<Self> {
        for flag in etcd_args {
            flags::given(flag).map_err(|message| usage(format!("--etcd-arg: {message}")))?;
            if let Spelling::Rejected(error) = self.spell(flag) {
                return Err(usage(format!("{} rejects {flag}: {error}", self.pin.spec)));
            }
        }
        self.etcd_args = etcd_args.to_vec();
        Ok(self)
    }

    /// Whether the job's flags give this feature gate one value in every run.
    pub fn fixes_gate(&self, gate: &str) -> bool {
        api::flags::Flags::parse(&self.etcd_args).sets_gate(gate)
    }

    /// Like [`Self::with_etcd_args`], for the base of a comparison. Also returns the flags and single feature gates that
    /// this store lacks, and so runs without.
    pub fn with_accepted_etcd_args(mut self, etcd_args: &[String]) -> (Self, Vec<String>) {
        let single = etcd_args.iter().flat_map(|flag| split_gates(flag));
        let (accepted, lacking) =
            single.partition(|flag| matches!(self.spell(flag), Spelling::Accepted(_)));
        self.etcd_args = accepted;
        (self, lacking)
    }

    fn spell(&self, flag: &str) -> Spelling {
        match self.program.arguments.flag_set() {
            None => Spelling::Rejected("its command has no {etcd_flags}".into()),
            Some(_) if self.pin.kind == StoreKind::Embedded && !embedded_takes(flag) => {
                Spelling::Rejected("it has no such flag".into())
            }
            Some(set) => set.spell(flag),
        }
    }
}

/// Splits a list of feature gates into one flag for each. Any other flag is returned as it is.
fn split_gates(flag: &str) -> Vec<String> {
    match flag.strip_prefix(flags::FEATURE_GATES) {
        Some(gates) => gates
            .split(',')
            .map(|gate| format!("{}{}", flags::FEATURE_GATES, gate.trim()))
            .collect(),
        None => vec![flag.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use checker::verdict::Exit;

    use crate::campaign::Cell;
    use crate::campaign::exit_code::exit_of;
    use crate::subject::fixture::own_build;

    #[test]
    fn a_flag_that_the_store_rejects_or_the_harness_sets_is_a_usage_error() {
        let dir = tempfile::tempdir().unwrap();
        let subject = own_build(dir.path(), "--*new-flag").unwrap();
        for (flag, says) in [
            ("--new-flag", "rejects --new-flag"),
            ("--data-dir=x", "the harness sets it"),
            ("pre-vote", "is not a flag"),
        ] {
            let error = subject.clone().with_etcd_args(&[flag.into()]).unwrap_err();
            assert_eq!(exit_of(&error), Exit::Usage);
            assert!(error.to_string().contains(says), "{error}");
        }
    }

    #[test]
    fn a_base_gets_only_the_flags_and_gates_that_it_has() {
        let dir = tempfile::tempdir().unwrap();
        let base = own_build(dir.path(), "--*new-flag").unwrap();
        let flags = ["--new-flag", "--feature-gates=Old=false,Gone=true"].map(String::from);
        let (base, lacking) = base.with_accepted_etcd_args(&flags);
        assert_eq!(base.etcd_args, ["--feature-gates=Old=false"]);
        assert_eq!(lacking, ["--new-flag", "--feature-gates=Gone=true"]);
    }

    #[test]
    fn the_plan_and_its_command_have_the_flags() {
        let dir = tempfile::tempdir().unwrap();
        let subject = own_build(dir.path(), "--none").unwrap();
        let subject = subject.with_etcd_args(&["--pre-vote".into()]).unwrap();
        let scenario = scenarios::find("steady").unwrap();
        let cell = Cell::new(&scenario, &subject, 1, Path::new("."));
        let plan = cell.prepare().unwrap().plan;
        assert_eq!(plan.cluster.flags.last().unwrap(), "--pre-vote");
        assert_eq!(plan.typed, ["steady", "--etcd-arg=--pre-vote"]);
    }
}
