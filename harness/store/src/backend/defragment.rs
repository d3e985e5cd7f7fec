use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use fail::fail_point;

use super::batch::Batch;
use super::{BackendError, BackendState, copy};
use crate::bugs::Bug;

/// The name prefix of the temporary defragmentation file, as in etcd.
const PREFIX: &str = "db.tmp.defrag";

pub(super) fn run(shared: &BackendState) -> Result<(), BackendError> {
    let began = Instant::now();
    let mut batch = Batch::lock(shared);
    if shared.options.bugs.has(Bug::DefragIndex) {
        // Planted #14685: this commit skips the pre-commit hook, so the data is committed without its
        // consistent index. The correct code runs the hook before every commit.
        batch.commit_without_hook();
    } else {
        batch.commit();
    }
    let (database, generation) = {
        let view = shared.view();
        (view.database.clone(), view.generation)
    };
    let path = &shared.path;
    let temporary = parent_dir(path).join(format!("{PREFIX}.{}", std::process::id()));
    crate::info!("defragmenting", "path": path.display().to_string());
    fail_point!("defragBeforeCopy");
    let copied = copy::Source::begin(&database, path).and_then(|source| source.copy_to(&temporary));
    if let Err(error) = copied {
        remove(&temporary)?;
        return Err(error);
    }
    drop(database);
    fail_point!("defragBeforeRename");
    if let Err(error) = fs::rename(&temporary, path) {
        crate::fatal!("failed to rename tmp database", "error": error.to_string());
    }
    fail_point!("defragAfterRename");
    let reopened = copy::sync_directory(path).and_then(|()| copy::open_database(path));
    match reopened {
        // Only with #20271 can a snapshot have replaced the database in the meantime.
        Ok(_) if shared.view().generation != generation => {}
        Ok(database) => shared.view_mut().database = database.into(),
        Err(error) => crate::fatal!("failed to open database", "error": error.0),
    }
    crate::info!(
        "finished defragmenting directory",
        "path": path.display().to_string(),
        "took": format!("{:?}", began.elapsed()),
    );
    Ok(())
}

/// Removes the temporary files of interrupted defragmentations.
pub(super) fn remove_leftovers(path: &Path) -> Result<(), BackendError> {
    let directory = parent_dir(path);
    let failed = |error| BackendError::new("reading", &directory, error);
    for entry in fs::read_dir(&directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> Result<(), BackendError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(BackendError::new("removing", path, error))
        }
        _ => Ok(()),
    }
}

fn parent_dir(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}
