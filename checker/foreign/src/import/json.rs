//! Reads a sequence of JSON objects, each with its position.

use std::io::BufRead;

use serde::de::DeserializeOwned;

use super::{FORM_MAX, ImportError, Position};

/// Splits the input into consecutive JSON objects, each of which may span several lines.
pub(super) struct Objects<R> {
    input: R,
    place: Position,
    bytes_max: usize,
    bytes: Vec<u8>,
}

impl<R: BufRead> Objects<R> {
    pub(super) fn new(input: R) -> Self {
        Self::with_limit(input, FORM_MAX)
    }

    pub(super) fn with_limit(input: R, bytes_max: usize) -> Self {
        Self {
            input,
            place: Position { line: 1, column: 1 },
            bytes_max,
            bytes: Vec::new(),
        }
    }

    /// The next object and its start position.
    pub(super) fn next<T: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<(Position, T)>, ImportError> {
        let Some(start) = self.split()? else {
            return Ok(None);
        };
        serde_json::from_slice(&self.bytes)
            .map(|object| Some((start, object)))
            .map_err(|error| {
                let line = error.line().max(1) as u64 - 1;
                let column = error.column().max(1) as u64;
                let place = Position {
                    line: start.line + line,
                    column: if line == 0 {
                        start.column + column - 1
                    } else {
                        column
                    },
                };
                let text = error.to_string();
                let what = text.rfind(" at line ").map_or(&*text, |at| &text[..at]);
                place.error(what)
            })
    }

    /// Like [`Objects::next`], but on truncation returns `None` and stores the error in `cut`.
    pub(super) fn next_until_cut<T: DeserializeOwned>(
        &mut self,
        cut: &mut Option<ImportError>,
    ) -> Result<Option<(Position, T)>, ImportError> {
        match self.next() {
            Err(error) if error.is_cut => {
                *cut = Some(error);
                Ok(None)
            }
            other => other,
        }
    }

    /// Copies the next object, up to its matching closing brace, into `bytes`.
    fn split(&mut self) -> Result<Option<Position>, ImportError> {
        self.bytes.clear();
        let mut start = None;
        let (mut depth, mut in_string, mut is_escaped) = (0_u32, false, false);
        loop {
            let here = self.place;
            let buffered = match self.input.fill_buf() {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(here.error(format!("cannot be read: {error}"))),
            };
            if buffered.is_empty() {
                return match start {
                    None => Ok(None),
                    Some(start) => Err(Position::cut(start, "the file ends within this object")),
                };
            }
            let mut from = 0;
            if start.is_none() {
                let is_space = |byte: &u8| b" \t\r\n".contains(byte);
                from = buffered.iter().take_while(|byte| is_space(byte)).count();
                self.place = self.place.after(&buffered[..from]);
                match buffered.get(from) {
                    Some(b'{') => start = Some(self.place),
                    Some(_) => return Err(self.place.error("expected a JSON object")),
                    None => {
                        self.input.consume(from);
                        continue;
                    }
                }
            }
            let end = buffered[from..].iter().position(|byte| {
                match byte {
                    _ if is_escaped => is_escaped = false,
                    b'\\' => is_escaped = in_string,
                    b'"' => in_string = !in_string,
                    b'{' | b'[' if !in_string => depth += 1,
                    b'}' | b']' if !in_string => depth -= 1,
                    _ => {}
                }
                depth == 0
            });
            let used = end.map_or(buffered.len(), |end| from + end + 1);
            self.bytes.extend_from_slice(&buffered[from..used]);
            self.place = self.place.after(&buffered[from..used]);
            self.input.consume(used);
            if self.bytes.len() > self.bytes_max {
                let what = format!("an object is longer than {} bytes", self.bytes_max);
                return Err(start.unwrap_or(here).error(what));
            }
            if end.is_some() {
                return Ok(start);
            }
        }
    }
}

impl Position {
    fn after(self, bytes: &[u8]) -> Self {
        let ends = bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
        let rest = bytes
            .iter()
            .rev()
            .take_while(|byte| **byte != b'\n')
            .count() as u64;
        Self {
            line: self.line + ends,
            column: if ends == 0 { self.column } else { 1 } + rest,
        }
    }
}
