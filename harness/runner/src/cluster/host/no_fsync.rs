//! Records that a member runs with `--unsafe-no-fsync`. A command, a script or a file can set that without the plan's knowledge.

use std::path::Path;

use api::flags::Flags;
use checker::history::EffectKind;
use failpoints::process::descendants;
use scenarios::plan::StoreKind;

use super::Host;
use crate::cluster::record_effect;

impl Host {
    /// Reads the settings of a running member, if the run can cut its power.
    pub(in crate::cluster) async fn record_skipped_fsync(&self, name: &str) -> anyhow::Result<()> {
        let options = &self.options;
        let can_lose_power = options.plan.disk.is_some() || options.plan.crash_states > 0;
        // The embedded store ignores the flag.
        if !can_lose_power || options.store.kind == StoreKind::Embedded {
            return Ok(());
        }
        let Some(process) = self.process(name).await else {
            return Ok(());
        };
        let children = descendants(process.pid(), |_| true);
        let mut pids = children
            .iter()
            .map(|child| child.pid())
            .chain([process.pid()]);
        if pids.any(|pid| skips_fsync(Path::new(&format!("/proc/{pid}")))) {
            record_effect(&self.recorder, name, EffectKind::SkipsFsync).await?;
        }
        Ok(())
    }
}

/// Whether etcd would take the flag from the arguments, variables or configuration file of the process with this directory.
fn skips_fsync(process: &Path) -> bool {
    let read = |path: &Path| {
        let bytes = std::fs::read(process.join(path)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let variables = read(Path::new("environ"));
    let arguments = read(Path::new("cmdline")).replace("-config-file\0", "-config-file=");
    let of_variables = variables.split('\0').filter_map(|variable| {
        let (name, value) = variable.strip_prefix("ETCD_")?.split_once('=')?;
        Some(format!("{}={value}", name.to_lowercase().replace('_', "-")))
    });
    let of_arguments = arguments.split('\0').filter(|word| word.starts_with('-'));
    let mut settings: Vec<_> = of_variables
        .chain(of_arguments.map(str::to_owned))
        .collect();
    // A file replaces all other settings.
    if let Some(file) = Flags::parse(&settings).get("config-file") {
        let path = process.join("cwd").join(file);
        let text = if path.is_file() {
            read(&path)
        } else {
            String::new()
        };
        let entries = text.split(['\n', ',']).filter_map(|entry| {
            let entry = entry
                .split('#')
                .next()?
                .replace(['"', ' ', '{', '}', '\r'], "");
            Some(entry.replacen(':', "=", 1))
        });
        settings = entries.collect();
    }
    Flags::parse(&settings).skips_fsync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_is_found_wherever_etcd_takes_it_from() {
        let file = "etcd\0--config-file\0etcd.yaml";
        for (arguments, variables, config, expected) in [
            ("etcd\0--name=m1", "A=b", "", false),
            ("etcd\0-unsafe-no-fsync", "", "", true),
            ("etcd\0--unsafe-no-fsync=false", "", "", false),
            ("etcd", "A=b\0ETCD_UNSAFE_NO_FSYNC=true", "", true),
            (file, "", "name: m1\nunsafe-no-fsync: true # fast\n", true),
            (file, "", r#"{"name": "m1", "unsafe-no-fsync": true}"#, true),
            (
                file,
                "ETCD_UNSAFE_NO_FSYNC=1",
                "# unsafe-no-fsync: true",
                false,
            ),
        ] {
            let dir = tempfile::tempdir().unwrap();
            std::fs::create_dir(dir.path().join("cwd")).unwrap();
            for (name, text) in [
                ("cmdline", arguments),
                ("environ", variables),
                ("cwd/etcd.yaml", config),
            ] {
                std::fs::write(dir.path().join(name), text).unwrap();
            }
            let found = skips_fsync(dir.path());
            assert_eq!(found, expected, "{arguments:?} {variables:?} {config:?}");
        }
    }
}
