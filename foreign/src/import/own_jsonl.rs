//! gauntlet's own `history.jsonl`, outside its run directory.

use std::collections::HashMap;
use std::io::BufRead;

use super::etcd_report::{EtcdHistory, Lines};
use super::{Format, ImportError, Position};
use checker::history::{ReadError, Reader, Record};

/// The prefix of the header's `build` field by which `gauntlet history convert` marks a history as complete.
pub(crate) const WHOLE: &str = "converted from ";

/// Reads a `history.jsonl` on its own, without the harness's observations.
pub fn own_jsonl(input: impl BufRead) -> Result<EtcdHistory, ImportError> {
    let mut reader = match Reader::<_, Record>::new(input) {
        Ok(reader) => reader,
        Err(error) => return Err(place_of(&error, 1)),
    };
    let build = &reader.header().build;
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
