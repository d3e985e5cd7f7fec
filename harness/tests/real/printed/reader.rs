//! A user who pastes every command that a result offers, and then every new kind of command that those print.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use super::extract;
use crate::support::{Gauntlet, consecutive_ports, shell_in, text};

/// The files in which users look for commands.
const PAGE_EXTENSIONS: [&str; 4] = ["txt", "md", "html", "xml"];

/// The failure that a result's commands promise to show again.
pub(super) struct Failure<'a> {
    /// The exit code of a command that finds it.
    pub(super) exit: i32,
    /// Text that only a result with this failure has, in its log or its `witness.txt`.
    pub(super) symptom: &'a str,
}

/// A printed command.
struct Offer {
    command: String,
    source: PathBuf,
    /// Whether it is in the report of a run without a violation, such as a run of a comparison's base build.
    is_of_pass: bool,
}

struct Printed {
    exit: i32,
    log: String,
    /// The text of each page that the command wrote.
    pages: Vec<(PathBuf, String)>,
}

pub(super) struct Reader {
    gauntlet: Gauntlet,
    read_pages: BTreeSet<PathBuf>,
    /// The scripts without gauntlet in the issue pages that were read.
    pub(super) scripts: Vec<String>,
}

impl Reader {
    pub(super) fn new() -> Self {
        Self {
            gauntlet: Gauntlet::new(),
            read_pages: BTreeSet::new(),
            scripts: Vec::new(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.gauntlet.out.path().join(name)
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    /// Runs `first`, and all commands that it leads to. Returns the kinds of those, in alphabetical order.
    pub(super) fn follow(&mut self, first: &str, failure: &Failure<'_>) -> Vec<String> {
        let printed = self.paste(first);
        assert!(
            printed.exit == failure.exit && printed.shows(failure),
            "{first}: exit code {}\n{}",
            printed.exit,
            printed.log
        );
        let mut pending = VecDeque::from(self.offers_in(&printed));
        let mut tried = BTreeSet::new();
        let mut kinds = BTreeSet::new();
        while let Some(offer) = pending.pop_front() {
            let context = format!("{} offers\n{}", offer.source.display(), offer.command);
            if offer.command.starts_with("gauntlet reproduce report.html") {
                self.reproduce_from_attachment(&offer, failure);
                kinds.insert("reproduce report.html".to_owned());
                continue;
            }
            let words = shlex::split(&offer.command.replace("\\\n", "")).expect(&context);
            // A run directory has a copy of the file.
            let reads_run = ["reproduce", "shrink"].contains(&words[1].as_str());
            assert_eq!(
                offer.command.contains("--known"),
                first.contains("--known") && !reads_run,
                "{context}"
            );
            if !tried.insert((without_later_runs(&words), offer.is_of_pass)) {
                continue;
            }
            let kind = if words[1] == "hunt" {
                words[1..3].join(" ")
            } else {
                words[1].clone()
            };
            let (more_flags, exit) = match kind.as_str() {
                "run" | "hunt --replay" if offer.is_of_pass => ("", 0),
                "run" | "ci" | "test" | "hunt --replay" | "hunt --list" => ("", failure.exit),
                // With fewer clients, a plan may fail only in some runs.
                "reproduce" if words[2].starts_with("my shrunk") => (" --runs 100", 0),
                "reproduce" => ("", 0),
                // Its default is a quarter of an hour.
                "shrink" => (" --for 15s --out 'my shrunk'", 0),
                _ => panic!("{context}\nThis test does not know what that command promises."),
            };
            let printed = self.paste(&format!("{}{more_flags}", offer.command));
            assert_eq!(
                (printed.exit, printed.shows(failure)),
                (exit, !offer.is_of_pass),
                "{context}\n{}",
                printed.log
            );
            pending.extend(self.offers_in(&printed));
            kinds.insert(kind);
        }
        kinds.into_iter().collect()
    }

    /// Follows an issue page as its reader does, who has a build and the attached report, but none of the reporter's files.
    fn reproduce_from_attachment(&self, offer: &Offer, failure: &Failure<'_>) {
        let mut reader = Self::new();
        reader.write(
            "report.html",
            &text(&offer.source.with_file_name("report.html")),
        );
        let build = self.path("new build/etcd");
        let command = offer
            .command
            .replace("BINARY", &format!("'{}'", build.display()));
        // With fewer clients, a plan may fail only in some runs.
        let command = command.split(" --runs ").next().unwrap();
        let printed = reader.paste(&format!("{command} --runs 100"));
        assert_eq!(
            (printed.exit, printed.shows(failure)),
            (0, true),
            "{command}\n{}",
            printed.log
        );
    }

    /// Runs a script with this release as `etcd`, and returns what it printed.
    pub(super) fn run_script(&self, script: &str, release: &str) -> String {
        let etcd = runner::campaign::resolve(release, &[])
            .unwrap()
            .program
            .binary;
        let ports = consecutive_ports();
        let mut bash = shell_in(self.gauntlet.out.path(), script);
        bash.env(
            "PATH",
            format!("{}:/usr/bin:/bin", etcd.parent().unwrap().display()),
        )
        .env("PORT", ports[0].port().to_string())
        .env("TMPDIR", self.gauntlet.out.path());
        String::from_utf8(bash.output().unwrap().stdout).unwrap()
    }

    fn paste(&mut self, command: &str) -> Printed {
        let mut shell = shell_in(self.gauntlet.out.path(), &format!("exec 2>&1\n{command}"));
        shell
            .env("GITHUB_STEP_SUMMARY", self.path("summary.md"))
            .env("GITHUB_ACTIONS", "true");
        let output = shell.output().unwrap();
        // GitHub's annotations encode their line breaks.
        let log = String::from_utf8_lossy(&output.stdout).replace("%0A", "\n");
        println!("$ {command}\n{log}");
        let mut pages = Vec::new();
        self.read_new_pages(&self.path(""), &mut pages);
        Printed {
            exit: output.status.code().unwrap(),
            log,
            pages,
        }
    }

    fn read_new_pages(&mut self, dir: &Path, pages: &mut Vec<(PathBuf, String)>) {
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let path = entry.path();
            let extension = path.extension().unwrap_or_default().to_str().unwrap();
            if entry.file_type().unwrap().is_dir() {
                self.read_new_pages(&path, pages);
            } else if PAGE_EXTENSIONS.contains(&extension) && self.read_pages.insert(path.clone()) {
                let mut page = text(&path);
                match extension {
                    "html" | "xml" => page = extract::without_markup(&page),
                    _ => self.scripts.extend(extract::scripts(&page)),
                }
                pages.push((path, page));
            }
        }
    }

    fn offers_in(&self, printed: &Printed) -> Vec<Offer> {
        let is_subcommand = |word: &str| self.gauntlet.call(&[word, "--help"]).status.success();
        let log = (PathBuf::from("the log"), printed.log.clone());
        let mut offers = Vec::new();
        for (source, text) in std::iter::once(&log).chain(&printed.pages) {
            let verdict = runner::judging::read_verdict(source.parent().unwrap());
            let is_store_sound = verdict.is_ok_and(|verdict| verdict.broken().next().is_none());
            for command in extract::commands(text, is_subcommand) {
                // A test fails for the user's command, whatever the store does.
                let is_of_pass = is_store_sound && !command.starts_with("gauntlet test");
                offers.push(Offer {
                    command,
                    source: source.clone(),
                    is_of_pass,
                });
            }
        }
        offers
    }
}

impl Printed {
    fn shows(&self, failure: &Failure<'_>) -> bool {
        let witnesses = self
            .pages
            .iter()
            .filter(|(path, _)| path.ends_with("witness.txt"));
        let mut texts = witnesses.map(|(_, text)| text).chain([&self.log]);
        texts.any(|text| {
            let words: Vec<_> = text.split_whitespace().collect();
            words.join(" ").contains(failure.symptom)
        })
    }
}

/// Pasted commands write new runs to the default `--out`, and those offer the same commands for their own directories.
/// Without these paths, each such command is tried once. The first result is in `my runs` or `my hunt`.
fn without_later_runs(words: &[String]) -> Vec<String> {
    let is_later_run =
        |word: &str| !word.contains("my ") && (word.contains("runs/") || word.contains("hunt/"));
    words
        .iter()
        .filter(|word| !is_later_run(word))
        .cloned()
        .collect()
}
