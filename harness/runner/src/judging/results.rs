//! Derives a run's summary, measurements and result files from its verdict.

use std::borrow::Cow;

use checker::known::Target;
use checker::measure::Measurements;
use checker::run::Run;
use checker::verdict::{Exit, Judgement, Verdict};
use reports::test_result::{self, TestResult};
use reports::{MemberFiles, Report, SealedSegments, Story, focus};

use super::search::SearchTimer;
use super::{StoredRun, command, measurements, read_target, story, test_record, wal};
use crate::system::output::{self, OutputKind};

const VERDICT: &str = "verdict.json";

const PAGES: [(&str, OutputKind); 3] = [
    ("story.json", OutputKind::RunStory),
    ("witness.txt", OutputKind::RunWitness),
    ("report.html", OutputKind::RunReport),
];

/// A run with its verdict.
pub struct Judged<'a> {
    pub judgement: Judgement,
    stored: &'a StoredRun<'a>,
    pub(super) run: Run<'a>,
    /// The result of `gauntlet test`, if that command recorded the run.
    test: Option<TestResult>,
    target: Option<Target>,
}

impl<'a> Judged<'a> {
    pub(super) fn new(
        stored: &'a StoredRun<'a>,
        mut run: Run<'a>,
        mut judgement: Judgement,
    ) -> anyhow::Result<Self> {
        let (files, plan) = ((stored.dir, stored.folder), &stored.segment.plan);
        // The check of external clients searches for an order again.
        let timer = SearchTimer::start(stored.segment.timeout);
        run.stop = Some(timer.stop.clone());
        let test = test_record::conclude(files, plan, &run, &mut judgement)?;
        Ok(Self {
            judgement,
            stored,
            run,
            test,
            target: read_target(stored.folder)?,
        })
    }

    pub fn measurements(&self) -> Measurements {
        self.stored.segment.measure(&self.run)
    }

    /// Summarizes the verdict, as the report does.
    pub fn story(&self) -> anyhow::Result<Story> {
        // The members' logs can take longer to read than the history, and add nothing to the summary of a pass.
        let reads_logs = self.judgement.verdict != Verdict::Holds || self.test.is_some();
        self.with_story(reads_logs, |_, story, _, _| Ok(story))
    }

    /// Writes `verdict.json`, `measurements.json`, `story.json`, `witness.txt` and `report.html`. If `typed`, the plan
    /// came from this user's own input, so the report may show a command to rerun it. Writes nothing if one of the
    /// files is not gauntlet's own.
    pub fn write(self, typed: bool) -> anyhow::Result<(Judgement, Story)> {
        output::check_in(self.stored.dir, &PAGES)?;
        let story = self.write_pages(&self.write_verdict()?, typed)?;
        Ok((self.judgement, story))
    }

    /// Like [`Self::write`], but only summarizes a pass, for callers that delete its directory.
    pub(crate) fn write_unless_passed(self, typed: bool) -> anyhow::Result<(Judgement, Story)> {
        if Exit::of(self.judgement.exit) != Exit::Holds {
            return self.write(typed);
        }
        let story = self.with_story(false, |report, mut story, _, _| {
            command::complete(&mut story, report, typed);
            Ok(story)
        })?;
        Ok((self.judgement, story))
    }

    /// Writes only `verdict.json` and `measurements.json`. The summary is based on the verdict alone.
    pub(crate) fn write_without_report(self) -> anyhow::Result<(Judgement, Story)> {
        self.write_verdict()?;
        let story = Story::by_verdict(&self.stored.segment.plan, &self.judgement);
        Ok((self.judgement, story))
    }

    fn write_verdict(&self) -> anyhow::Result<Measurements> {
        let (dir, measured) = (self.stored.dir, self.measurements());
        output::check_in(dir, &[(VERDICT, OutputKind::RunVerdict)])?;
        measurements::write(dir, &measured)?;
        wal::store(dir, &self.run.wal)?;
        super::known_file::write_known_file(dir, &self.judgement)?;
        let json = serde_json::to_vec_pretty(&self.judgement)?;
        output::write(&dir.join(VERDICT), OutputKind::RunVerdict, &json)?;
        Ok(measured)
    }

    pub(super) fn write_pages(
        &self,
        measured: &Measurements,
        typed: bool,
    ) -> anyhow::Result<Story> {
        let dir = self.stored.dir;
        output::check_in(dir, &PAGES)?;
        self.with_story(true, |report, mut story, files, sealed| {
            let stored = command::complete(&mut story, report, typed);
            if let Some(test) = &story.test {
                let junit = test_result::junit(test);
                output::write_own(&dir.join(test_result::JUNIT_FILE), junit.as_bytes())?;
            }
            let contents = [
                serde_json::to_string_pretty(&stored)?,
                reports::witness_text(report, &stored),
                self.with_target(reports::html(report, &stored, files, measured, sealed)),
            ];
            for ((name, kind), content) in PAGES.into_iter().zip(contents) {
                output::write(&dir.join(name), kind, content.as_bytes())?;
            }
            Ok(story)
        })
    }

    pub(super) fn html_without_logs(&self) -> anyhow::Result<String> {
        self.with_story(false, |report, story, files, sealed| {
            let measured = self.measurements();
            Ok(self.with_target(reports::html(report, &story, files, &measured, sealed)))
        })
    }

    fn with_target(&self, mut page: String) -> String {
        let target = focus::headline_target(&self.judgement, self.target.clone());
        if !target.wanted.is_empty() {
            reports::embed_target(&mut page, &target);
        }
        page
    }

    /// Passes the parts of a report to `render`.
    fn with_story<T>(
        &self,
        reads_logs: bool,
        render: impl FnOnce(&Report<'_>, Story, &MemberFiles, &SealedSegments) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let judgement = match &self.target {
            Some(target) if focus::chosen(&self.judgement).is_none() => {
                focus::on_target(&self.judgement, target)
            }
            _ => Cow::Borrowed(&self.judgement),
        };
        let report = Report {
            plan: &self.stored.segment.plan,
            run: &self.run,
            judgement: &judgement,
            dir: &self.stored.dir.display().to_string(),
        };
        let (mut story, files) = if reads_logs {
            story::read(self.stored.dir, &report, self.test.as_ref())
        } else {
            (Story::of(&report), MemberFiles::default())
        };
        let sealed = story::sealed_segments(self.stored.folder)?;
        story.add_segments(&report, &sealed);
        if let Some(test) = &self.test {
            story.lead_with(test.clone());
        }
        render(&report, story, &files, &sealed)
    }
}
