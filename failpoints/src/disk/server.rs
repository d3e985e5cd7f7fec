//! The disk server: the helper process that serves the FUSE mounts of simulated disks.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{BackgroundSession, Config, INodeNo, MountOption, Notifier, Session, SessionACL};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};
use serde_json::{Value, json};

use super::Options;
use super::client::{DiskRequest, SUBCOMMAND};
use super::fs::FuseAdapter;
use super::rule::{Effect, Op};
use super::shared::DiskState;
use super::volume::Volume;
use crate::helper::{self, Response};

/// The number of threads that serve one mount. A sync occupies one of them.
const THREADS: usize = 6;

/// Runs a disk server if this process was started as one (`… __disk <parent pid>`); otherwise returns.
///
/// Call it first in `main`, next to [`launcher_main`](crate::process::launcher_main). It requests SIGKILL on the
/// parent's death, enters a new mount namespace and serves mounts there. The kernel removes the mounts when the
/// namespace's last process exits.
pub fn server_main() {
    if helper::arguments(SUBCOMMAND).is_some() {
        let mut disks = HashMap::new();
        helper::serve(enter_mount_namespace(), |(name, request)| {
            handle_request(&mut disks, name, request)
        });
    }
}

fn enter_mount_namespace() -> Result<(), String> {
    set_pdeathsig(Signal::SIGKILL).map_err(|e| format!("prctl(PR_SET_PDEATHSIG): {e}"))?;
    // The kernel has already applied the caller's umask to the modes that it passes.
    umask(Mode::empty());
    unshare(CloneFlags::CLONE_NEWNS)
        .map_err(|e| format!("unshare(CLONE_NEWNS): {e} (needs CAP_SYS_ADMIN: run as root)"))?;
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, private, None::<&str>)
        .map_err(|e| format!("mount(/, MS_PRIVATE): {e}"))
}

struct MountedDisk {
    shared: Arc<DiskState>,
    notifier: Notifier,
    at: PathBuf,
    _session: BackgroundSession,
}

impl MountedDisk {
    fn mount(name: &str, backing: &Path, at: &Path, options: Options) -> Result<Self, String> {
        let volume = Volume::open(backing, options)
            .map_err(|e| format!("the backing directory {}: {e}", backing.display()))?;
        let shared = DiskState::new(volume);
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName(format!("gauntlet-{name}")),
            MountOption::DefaultPermissions,
            MountOption::NoAtime,
        ];
        config.acl = SessionACL::All;
        config.n_threads = Some(THREADS);
        let failed = |e: io::Error| format!("cannot mount at {}: {e}", at.display());
        let session =
            Session::new(FuseAdapter(Arc::clone(&shared)), at, &config).map_err(failed)?;
        let notifier = session.notifier();
        Ok(Self {
            shared,
            notifier,
            at: at.to_owned(),
            _session: session.spawn().map_err(failed)?,
        })
    }

    /// Drops the kernel's cached pages of these inodes. Call it with no lock held: it waits for reads in progress.
    fn invalidate(&self, inodes: &[u64]) -> Result<(), String> {
        for ino in inodes {
            self.notifier
                .inval_inode(INodeNo(*ino), 0, 0)
                .map_err(|e| format!("cannot invalidate the page cache of inode {ino}: {e}"))?;
        }
        Ok(())
    }

    fn handle_request(&self, request: DiskRequest) -> Response {
        let shared = &self.shared;
        let failed = |what: &'static str| move |error: io::Error| format!("{what}: {error}");
        match request {
            DiskRequest::Mount { .. } | DiskRequest::Unmount => {
                Err("invalid request for a mounted disk".into())
            }
            DiskRequest::Arm(rule) => {
                let reads = rule.kind.op() == Op::Read;
                let id = shared.rules.arm(rule)?;
                if reads {
                    self.invalidate(&shared.volume.known())?;
                }
                Ok(json!(id))
            }
            DiskRequest::Clear(id) => {
                let flips = shared.rules.effect(id);
                let hits = shared.rules.clear(id);
                shared.gate.wake();
                if matches!(flips, Some(Effect::BitFlip { .. })) {
                    self.invalidate(&shared.volume.known())?;
                }
                Ok(json!(hits))
            }
            DiskRequest::Hits(id) => Ok(json!(shared.rules.hits(id))),
            DiskRequest::Acted(id) => Ok(json!(shared.rules.acted(id))),
            DiskRequest::Freeze => {
                shared.gate.freeze();
                Ok(Value::Null)
            }
            DiskRequest::Thaw => {
                shared.gate.thaw();
                Ok(Value::Null)
            }
            DiskRequest::PowerLoss(survival, seed) => {
                let known = shared.volume.known();
                let lost = shared.lose(survival, seed).map_err(failed("power loss"))?;
                self.invalidate(&known)?;
                Ok(json!(lost))
            }
            DiskRequest::Unsynced => Ok(json!(shared.volume.unsynced())),
            DiskRequest::Sync => {
                shared.volume.sync_all().map_err(failed("sync"))?;
                Ok(Value::Null)
            }
            DiskRequest::Heal => {
                shared.heal().map_err(failed("heal"))?;
                shared.gate.wake();
                self.invalidate(&shared.volume.known())?;
                Ok(Value::Null)
            }
            DiskRequest::Stats => Ok(json!(shared.stats())),
        }
    }
}

fn handle_request(
    disks: &mut HashMap<String, MountedDisk>,
    name: String,
    request: DiskRequest,
) -> Response {
    match request {
        DiskRequest::Mount {
            backing,
            at,
            options,
        } => {
            if disks.contains_key(&name) {
                return Err(format!("disk `{name}` is already mounted"));
            }
            let disk = MountedDisk::mount(&name, &backing, &at, options)?;
            disks.insert(name, disk);
            Ok(Value::Null)
        }
        DiskRequest::Unmount => {
            let disk = disks.remove(&name).ok_or_else(|| unknown(&name))?;
            let healed = disk.shared.heal();
            let unmounted = umount2(&disk.at, MntFlags::MNT_DETACH);
            healed.map_err(|e| format!("heal: {e}"))?;
            unmounted.map_err(|e| format!("umount2({}): {e}", disk.at.display()))?;
            Ok(Value::Null)
        }
        request => disks
            .get(&name)
            .ok_or_else(|| unknown(&name))?
            .handle_request(request),
    }
}

fn unknown(name: &str) -> String {
    format!("no disk `{name}` is mounted")
}
