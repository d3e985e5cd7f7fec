//! Uploads directories as `.tar.gz` archives, by HTTP PUT or with the user's command, and retries failures.

mod command;
mod http;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use failpoints::process::Temporary;
use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::Url;

use super::random_seed;
use super::shard::Shard;
use crate::system::console::{causes, errln};
use crate::system::signals;
use crate::system::usage::usage;

/// How many more times each archive is tried if its upload is still pending when the command ends.
const FINAL_ATTEMPTS: u32 = 4;
/// The delay after a failed upload. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// How long uploads may continue after a signal, since a cancelled job loses the files on its machine.
const TIME_AFTER_SIGNAL: Duration = Duration::from_secs(25);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

/// The destination of uploads: a URL, a shell command or neither.
#[derive(Debug, Default)]
pub struct UploadOptions {
    pub url: Option<String>,
    pub command: Option<String>,
    pub timeout: Option<Duration>,
}

enum Destination {
    /// Each directory is uploaded as its own object under this URL prefix.
    Prefix(Url),
    /// All directories are uploaded as one object, since a signed URL allows only one.
    Object(Url),
    Command(String),
}

struct Pending {
    dir: PathBuf,
    /// The archive's file name. Retries keep it.
    name: String,
    last_error: Option<String>,
}

/// The uploads of one command. Without a destination it does nothing.
pub struct Uploader {
    destination: Option<Destination>,
    timeout: Duration,
    first_pause: Duration,
    dirs: BTreeSet<PathBuf>,
    pending: VecDeque<Pending>,
    /// The current backoff and its end, if the last attempt failed.
    backoff: Option<(Duration, Instant)>,
}

impl Uploader {
    /// Checks the options, so that a mistake is reported before anything runs.
    pub fn new(options: &UploadOptions, shard: Option<Shard>) -> anyhow::Result<Self> {
        let destination = match (&options.url, &options.command) {
            (Some(url), _) => {
                let url = install::http::parse_url(url).map_err(|why| {
                    usage(format!(
                        "--upload: {why}; for other storage use --upload-command"
                    ))
                })?;
                Some(if url.path().ends_with('/') {
                    Destination::Prefix(url)
                } else {
                    Destination::Object(url)
                })
            }
            (None, Some(command)) if command.trim().is_empty() => {
                return Err(usage("--upload-command is empty; pass a shell command"));
            }
            (None, command) => command.clone().map(Destination::Command),
        };
        let timeout = options.timeout.unwrap_or(DEFAULT_TIMEOUT);
        if timeout.is_zero() {
            return Err(usage("--upload-timeout is 0; pass a time such as 5m"));
        }
        if matches!(destination, Some(Destination::Object(_)))
            && shard.is_some_and(|shard| shard.parts > 1)
        {
            errln!(
                "gauntlet: --upload names a single object, and shards that share it overwrite each other. Use one URL for each shard, a path that ends in /, or --upload-command"
            );
        }
        Ok(Self {
            destination,
            timeout,
            first_pause: FIRST_PAUSE,
            dirs: BTreeSet::new(),
            pending: VecDeque::new(),
            backoff: None,
        })
    }

    /// Uploads a directory now, or later if an attempt has just failed. `label` begins the archive's name.
    pub fn send(&mut self, dir: &Path, label: &str) {
        match self.destination {
            None => return,
            // The next archive includes everything that is pending.
            Some(Destination::Object(_)) => self.pending.clear(),
            Some(_) => self.pending.retain(|pending| pending.dir != dir),
        }
        self.dirs.insert(dir.to_owned());
        self.pending.push_back(Pending {
            dir: dir.to_owned(),
            name: unique_name(label),
            last_error: None,
        });
        self.retry_if_due();
    }

    pub fn has(&self, dir: &Path) -> bool {
        self.dirs.contains(dir)
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Uploads pending archives until one fails. Never sleeps, so that testing continues during an outage.
    pub fn retry_if_due(&mut self) {
        if self.backoff.is_some_and(|(_, end)| Instant::now() < end) {
            return;
        }
        while !self.pending.is_empty() {
            if !self.attempt_next() {
                let pause = self
                    .backoff
                    .map_or(self.first_pause, |(last, _)| last * 2)
                    .min(MAX_PAUSE);
                self.backoff = Some((pause, Instant::now() + pause));
                return;
            }
            self.backoff = None;
        }
    }

    /// Retries the pending uploads. Fails if an archive could not be stored.
    pub fn finish(&mut self) -> anyhow::Result<()> {
        let _deferred = signals::defer_exit(TIME_AFTER_SIGNAL);
        let began = Instant::now();
        let limit = self.timeout.saturating_mul(FINAL_ATTEMPTS) + self.first_pause * 16;
        for round in 0..FINAL_ATTEMPTS {
            if round > 0 && !self.pending.is_empty() {
                std::thread::sleep(self.first_pause * (1 << (round - 1)));
            }
            for _ in 0..self.pending.len() {
                if began.elapsed() < limit {
                    self.attempt_next();
                }
            }
        }
        let Some(first) = self.pending.front() else {
            return Ok(());
        };
        let mut errors = self.pending.iter().flat_map(|pending| &pending.last_error);
        let error = errors.next().map_or("out of time", String::as_str);
        let more = match self.pending.len() - 1 {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let dir = first.dir.display();
        anyhow::bail!("The upload failed, so {dir}{more} is stored on this machine only: {error}")
    }

    /// Tries the first pending archive. On failure it moves to the back, so that it does not block the others.
    fn attempt_next(&mut self) -> bool {
        let (Some(mut next), Some(destination)) = (self.pending.pop_front(), &self.destination)
        else {
            return true;
        };
        let _deferred = signals::defer_exit(TIME_AFTER_SIGNAL);
        let Err(error) = self.upload(destination, &next) else {
            return true;
        };
        let error = causes(&error);
        errln!("gauntlet: the upload of {} failed: {error}", next.name);
        next.last_error = Some(error);
        self.pending.push_back(next);
        false
    }

    fn upload(&self, destination: &Destination, pending: &Pending) -> anyhow::Result<()> {
        // A shared archive also has each directory's parent: `finds/NAME`, `SCENARIO/RUN`.
        let (mut dirs, depth) = match destination {
            Destination::Object(_) => (Vec::from_iter(&self.dirs), 2),
            _ => (vec![&pending.dir], 1),
        };
        // A hunt removes a finding when it merges it into another.
        dirs.retain(|dir| dir.exists());
        if dirs.is_empty() {
            return Ok(());
        }
        let scratch =
            Temporary::create(tempfile::tempdir).context("cannot create a temporary directory")?;
        let archive = scratch.path().join(&pending.name);
        pack(&dirs, depth, &archive).context("cannot write the archive")?;
        match destination {
            Destination::Prefix(url) => {
                let mut object = url.clone();
                object.set_path(&format!("{}{}", url.path(), pending.name));
                http::put(&object, &archive, self.timeout)
            }
            Destination::Object(url) => http::put(url, &archive, self.timeout),
            Destination::Command(line) => command::run(line, &archive, &pending.name, self.timeout),
        }
    }
}

/// Archives each directory under the last `depth` components of its path.
fn pack(dirs: &[&PathBuf], depth: usize, path: &Path) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(File::create(path)?, Compression::fast()));
    archive.follow_symlinks(false);
    for dir in dirs {
        let skipped = dir.components().count().saturating_sub(depth).max(1);
        archive.append_dir_all(PathBuf::from_iter(dir.components().skip(skipped)), dir)?;
    }
    archive.into_inner()?.finish().map(drop)
}

/// `LABEL-TIME-RANDOM.tar.gz`, in characters that need no quoting in a URL or a shell. Names of one label sort by time.
fn unique_name(label: &str) -> String {
    let words = label.split(|char: char| !char.is_ascii_alphanumeric());
    let label = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    let label = if label.is_empty() { "run" } else { &label };
    let time = humantime::format_rfc3339_millis(SystemTime::now())
        .to_string()
        .replace(['-', ':'], "");
    format!("{label:.100}-{time}-{:08x}.tar.gz", random_seed() as u32)
}
