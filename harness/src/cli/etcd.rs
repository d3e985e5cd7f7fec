//! `gauntlet etcd install | list | path`.

use std::collections::BTreeMap;

use clap::Subcommand;
use install::{self, Installable, Source, Wanted};
use runner::system::console::{errln, outln};

use crate::cli::conclusion::Conclusion;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet etcd install 3.5.1 3.6 v3.7.5
  gauntlet etcd install 3.7.5+race 3.7.5+cover 3.7.5+gofail
  gauntlet etcd install 3.7.5 --from module
  gauntlet etcd path 3.5.1
  GAUNTLET_ETCD_BASE_URL=http://127.0.0.1:8000 gauntlet etcd install 3.5.9

3.6 means the newest patch of that branch. +race builds with Go's race detector; a data race violates \
process-stays-up. +cover writes coverage data to members/*/coverage in the run directory, for `go tool \
covdata`. +gofail enables etcd's failpoints, as its own robustness tests do.";

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Install releases. Tries etcd's release archives, PyPI, Debian and a Go build, in that order.
    Install {
        /// Versions, for example 3.5.1, or 3.6 for the newest patch of that branch.
        #[arg(required = true, value_name = "VERSION")]
        versions: Vec<Wanted>,
        /// Install only from this source.
        #[arg(long, value_name = "SOURCE")]
        from: Option<Source>,
    },
    /// List installed and installable releases.
    List,
    /// Print the path of an installed binary.
    Path {
        /// The version, for example 3.5.1, or 3.6 for the newest patch of that branch.
        version: Wanted,
    },
}

pub(super) fn main(verb: Verb) -> anyhow::Result<Conclusion> {
    let mut options = install::Options::from_env()?;
    match verb {
        Verb::Install { versions, from } => {
            if let Some(source) = from {
                options.sources = vec![source];
            }
            for wanted in versions {
                let version = wanted.release(&options)?;
                let installed = install::install(&version, &options, &mut |line| errln!("{line}"))?;
                outln!("{version} {}", installed.binary.display());
            }
        }
        Verb::List => {
            let listing = install::list(&options)?;
            for release in &listing.installed {
                let binary = release.binary.display();
                outln!("{:<10} installed    {binary}", release.version.to_string());
            }
            for (branch, source, patches) in by_branch(&listing.installable) {
                outln!("{branch:<10} installable  {patches} from {source}");
            }
            for item in &listing.unlisted {
                outln!("{:<10} not listed   {}: {}", "", item.source, item.reason);
            }
            outln!("others     installable  from etcd's release archives, if they are reachable");
        }
        Verb::Path { version } => {
            let version = version.release(&options)?;
            outln!("{}", install::path(&version, &options)?.display());
        }
    }
    Ok(Conclusion::DONE)
}

/// Groups versions by branch and source, and formats the patch numbers as in `.0, .7 to .12`.
fn by_branch(installable: &[Installable]) -> Vec<(String, Source, String)> {
    let mut patches: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for item in installable {
        let branch = (item.version.major, item.version.minor, item.source);
        patches.entry(branch).or_default().push(item.version.patch);
    }
    let row = |((major, minor, source), patches): (_, Vec<u64>)| {
        let together = patches.chunk_by(|patch, next| patch + 1 == *next);
        let listed = together.map(|run| match run {
            [patch] => format!(".{patch}"),
            [patch, next] => format!(".{patch}, .{next}"),
            [first, .., last] => format!(".{first} to .{last}"),
            [] => String::new(),
        });
        let listed: Vec<_> = listed.collect();
        (format!("{major}.{minor}"), source, listed.join(", "))
    };
    patches.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use semver::Version;

    use super::*;

    #[test]
    fn versions_are_listed_by_branch_and_source() {
        let of = |patch, source| Installable {
            version: Version::new(3, 5, patch),
            source,
            from: String::new(),
        };
        let mut all = vec![of(0, Source::Wheel), of(1, Source::Wheel)];
        all.extend([0, 5, 7, 8, 9].map(|patch| of(patch, Source::Module)));
        let expected = [
            ("3.5".to_owned(), Source::Wheel, ".0, .1".to_owned()),
            (
                "3.5".to_owned(),
                Source::Module,
                ".0, .5, .7 to .9".to_owned(),
            ),
        ];
        assert_eq!(by_branch(&all), expected);
    }
}
