//! Fast path for linearizable histories of puts and gets with revisions: retains no records.

use std::io::{self, BufRead};

use super::{Judged, Options, report};
use crate::import::bare;
use checker::history::words::count;
use checker::linearizable::{self, ENGINE};
use checker::verdict::Verdict;
use checker::zones;

/// Checks a `compact-jsonl` etcd history in little memory, and also returns its number of operations.
/// Returns `None` for any other input, or unless the history clearly holds; the full check is then needed.
pub fn judge_bare(
    input: impl BufRead,
    options: &Options<'_>,
) -> io::Result<Option<(Judged, usize)>> {
    let Some(dense) = bare(input)? else {
        return Ok(None);
    };
    let bounds = linearizable::Options {
        stop: options.stop,
        ..linearizable::Options::default()
    };
    let Ok(ordered) = dense.order(&bounds) else {
        return Ok(None);
    };
    let registers = dense.registers();
    let operations = dense.operations();
    if operations == 0 {
        return Ok(None);
    }
    let checked = zones::check(&registers);
    if checked.outcome != zones::Outcome::Holds {
        return Ok(None);
    }
    let summary = format!(
        "one order explains {} over {}; {} made by unacknowledged requests",
        count(operations as usize, "operation"),
        count(ordered.revisions as usize, "revision"),
        count(ordered.gaps as usize, "revision")
    );
    let mut report = report(Verdict::Holds, ENGINE, summary);
    report.figures = vec![
        ("operations".to_owned(), operations),
        ("revisions".to_owned(), ordered.revisions),
        ("gaps".to_owned(), ordered.gaps),
        ("zone keys".to_owned(), checked.figures.keys),
    ];
    Ok(Some((
        Judged::of("etcd", report),
        usize::try_from(operations).unwrap_or(usize::MAX),
    )))
}
