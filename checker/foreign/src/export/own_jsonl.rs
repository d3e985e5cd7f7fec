//! gauntlet's own `history.jsonl`.

use std::io::Write;

use super::Exported;
use crate::Error;
use crate::import::etcd_report::time;
use crate::import::{Format, History};
use checker::history::{ClockPair, Footer, Header, Record, SCHEMA_MAJOR, SCHEMA_MINOR, Stream};

/// Writes an etcd history as a `history.jsonl`. `build` identifies the writing program.
/// Fails if the history is not an etcd history, or cannot be written.
pub fn own_jsonl(
    history: &History,
    from: Format,
    build: &str,
    mut out: impl Write,
) -> Result<Exported, Error> {
    let inexpressible = |what: &str| Error::Unfit(format!("history-jsonl cannot express {what}"));
    let History::Etcd(history) = history else {
        return Err(inexpressible(
            "histories of objects other than etcd: convert to jepsen-edn",
        ));
    };
    if from == Format::HistoryJsonl {
        return Err(Error::Unfit(
            "the input is already history-jsonl: copy the file".to_owned(),
        ));
    }
    let records = history.records();
    let clock = |at| ClockPair {
        at,
        wall_unix_ns: 0,
    };
    let end = records.last().map_or(0, |record| time(record).0);
    let by = format!("{from} by {build}");
    let header = Header {
        stream: Stream::History,
        major: SCHEMA_MAJOR,
        minor: SCHEMA_MINOR,
        build: if history.is_whole {
            format!("{}{by}", crate::import::WHOLE)
        } else {
            by
        },
        clock: clock(0),
        mark: None,
    };
    let footer = Footer {
        clock: clock(end),
        records: records.len() as u64,
    };
    let mut line = |record: &Record| -> Result<(), Error> {
        serde_json::to_writer(&mut out, record).map_err(std::io::Error::from)?;
        out.write_all(b"\n")?;
        Ok(())
    };
    line(&Record::Header(header))?;
    let mut exported = Exported::default();
    for record in records {
        exported.operations += u64::from(matches!(record, Record::Invoke(_)));
        line(record)?;
    }
    if history.cut.is_none() {
        line(&Record::Footer(footer))?;
    }
    out.flush()?;
    exported.leave_out("requests that are not checked", history.left_out);
    let persisted = history.persisted.len() as u64;
    exported.leave_out(
        "persisted requests without a response, now marked as having an unknown result",
        persisted,
    );
    Ok(exported)
}
