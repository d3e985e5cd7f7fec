//! gauntlet's own `history.jsonl`, outside its run directory.

use std::collections::HashMap;
use std::io::BufRead;

use super::etcd_report::{EtcdHistory, Lines};
use super::{Format, ImportError, Position};
use checker::history::{ReadError, Reader, Record};

/// The prefix of the header's `build` field by which `gauntlet history convert` marks a history as complete.
pub(crate) const WHOLE: &str = "converted from ";

/// The header of a run's first segment is written within microseconds, and that of a later one after this time.
const LATER_SEGMENT_NS: u64 = 10_000_000;

pub(super) const LATER_SEGMENT: &str = "this is a later segment of a long run, and does not say what the store held \
    at its start; pass its directory to gauntlet check";

/// Reads a `history.jsonl` on its own, without the harness's observations.
pub fn own_jsonl(input: impl BufRead) -> Result<EtcdHistory, ImportError> {
    let mut reader = match Reader::<_, Record>::new(input) {
        Ok(reader) => reader,
        Err(error) => return Err(place_of(&error, 1)),
    };
    let (build, began) = (&reader.header().build, reader.header().clock.at);
    let by = build.strip_prefix(WHOLE).unwrap_or(build);
    let converted = [Format::EtcdRobustness, Format::CompactJsonl];
    let mut history = EtcdHistory {
        is_whole: by.len() < build.len(),
        is_partial: converted
            .iter()
            .any(|from| by.starts_with(&format!("{from} by "))),
        ..EtcdHistory::new(String::new())
    };
    let mut positions: HashMap<u64, usize> = HashMap::new();
    while let Some(record) = reader.next() {
        let line = reader.line();
        let record = record.map_err(|error| place_of(&error, line))?;
        match &record {
            Record::Invoke(invoke) => {
                positions.insert(invoke.id, history.lines.len());
                history.lines.push(Lines {
                    id: invoke.id,
                    file: 0,
                    client: u64::from(invoke.client),
                    call: line,
                    ret: None,
                });
            }
            Record::Return(end) => {
                if let Some(at) = positions.get(&end.id) {
                    history.lines[*at].ret = Some(line);
                }
            }
            _ => {}
        }
        history.record(record);
    }
    history.lines.sort_by_key(|lines| lines.id);
    // The clock and the operations' IDs run on from one segment to the next.
    if began > LATER_SEGMENT_NS && history.lines.first().is_none_or(|first| first.id > 1) {
        return Err(Position { line: 1, column: 1 }.error(LATER_SEGMENT));
    }
    if !reader.is_complete() {
        let place = Position {
            line: reader.line(),
            column: 1,
        };
        history.cut = Some(place.cut("the file ends without its footer"));
    }
    Ok(history)
}

fn place_of(error: &ReadError, line: u64) -> ImportError {
    match error {
        ReadError::Malformed {
            line,
            column,
            message,
            ..
        } => Position {
            line: *line as u64,
            column: (*column).max(1) as u64,
        }
        .error(message.clone()),
        other => Position { line, column: 1 }.error(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_segment_is_not_taken_for_a_whole_history() {
        let read = |at: u64, id: u64| {
            let text = format!(
                r#"{{"type":"header","stream":"history","major":1,"minor":9,"build":"","clock":{{"at":{at},"wall_unix_ns":0}}}}
{{"type":"invoke","id":{id},"at":{at},"client":3,"member":"m1","request":{{"op":"range","key":"k"}}}}
"#
            );
            own_jsonl(text.as_bytes()).is_ok()
        };
        assert!(read(20_000, 4_000) && read(9_000_000_000, 1));
        assert!(!read(9_000_000_000, 4_000));
    }
}
