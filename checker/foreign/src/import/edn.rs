//! A reader of [EDN](https://github.com/edn-format/edn), one form at a time.

use std::io::BufRead;

use super::{FORM_MAX, ImportError, Position};

#[derive(Clone, Debug, PartialEq)]
pub enum Form {
    Nil,
    Bool(bool),
    Int(i64),
    String(String),
    /// A keyword, without its colon.
    Keyword(String),
    Symbol(String),
    Vector(Vec<Form>),
    Set(Vec<Form>),
    Map(Vec<(Form, Form)>),
}

impl Form {
    /// Looks up a map's entry by a keyword, or by a string with the same name.
    pub fn get(&self, keyword: &str) -> Option<&Form> {
        let Self::Map(entries) = self else {
            return None;
        };
        let is_it = |(key, _): &&(Self, Self)| key.word() == Some(keyword);
        entries.iter().find(is_it).map(|(_, value)| value)
    }

    /// The name of a keyword, or of a string, which is how JSON represents keywords.
    pub fn word(&self) -> Option<&str> {
        match self {
            Self::Keyword(name) | Self::String(name) => Some(name),
            _ => None,
        }
    }
}

const DEPTH_MAX: usize = 64;

pub(super) struct Reader<R> {
    input: R,
    place: Position,
    /// The number of bytes that the current form may still use.
    left: usize,
    /// Whether the file wraps all of its forms in one top-level vector.
    in_vector: bool,
    started: bool,
    /// Whether the input is JSON, which parses as EDN apart from its colons and `null`.
    is_json: bool,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(input: R) -> Self {
        Self::at(input, Position { line: 1, column: 1 })
    }

    pub(super) fn of_json(input: R) -> Self {
        Self {
            is_json: true,
            ..Self::new(input)
        }
    }

    /// Creates a reader for a fragment of a file that starts at `place`.
    pub(super) fn at(input: R, place: Position) -> Self {
        Self {
            input,
            place,
            left: FORM_MAX,
            in_vector: false,
            started: false,
            is_json: false,
        }
    }

    /// Reads the next form of a fragment, or `None` at its end. An incomplete form is an error, not a truncation.
    pub(super) fn next_in_fragment(&mut self) -> Result<Option<Form>, ImportError> {
        if self.skip_blank()?.is_none() {
            return Ok(None);
        }
        self.required_form(0)
            .map(Some)
            .map_err(|error| ImportError {
                is_cut: false,
                ..error
            })
    }

    /// The next form and its position. A file that is one vector or list is read as its elements.
    pub(super) fn next_form(&mut self) -> Result<Option<(Position, Form)>, ImportError> {
        loop {
            self.left = FORM_MAX;
            let mut first = self.skip_blank()?;
            if !self.started && matches!(first, Some(b'[' | b'(')) {
                self.take()?;
                self.in_vector = true;
                first = self.skip_blank()?;
            }
            self.started = true;
            match first {
                None if self.in_vector => {
                    return Err(self.place.cut("the file ends within a vector"));
                }
                None => return Ok(None),
                Some(b']' | b')') if self.in_vector => {
                    self.take()?;
                    self.in_vector = false;
                }
                Some(_) => {
                    let place = self.place;
                    if let Some(form) = self.form(0)? {
                        return Ok(Some((place, form)));
                    }
                }
            }
        }
    }

    /// Like [`Reader::next_form`], but on truncation returns `None` and stores the error in `cut`.
    pub(super) fn next_until_cut(
        &mut self,
        cut: &mut Option<ImportError>,
    ) -> Result<Option<(Position, Form)>, ImportError> {
        match self.next_form() {
            Err(error) if error.is_cut => {
                *cut = Some(error);
                Ok(None)
            }
            other => other,
        }
    }

    fn peek(&mut self) -> Result<Option<u8>, ImportError> {
        let place = self.place;
        loop {
            match self.input.fill_buf() {
                Ok(bytes) => return Ok(bytes.first().copied()),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(place.error(format!("cannot be read: {error}"))),
            }
        }
    }

    fn take(&mut self) -> Result<Option<u8>, ImportError> {
        let Some(byte) = self.peek()? else {
            return Ok(None);
        };
        self.left = self.left.checked_sub(1).ok_or_else(|| {
            self.place
                .error(format!("an EDN value is longer than {FORM_MAX} bytes"))
        })?;
        self.input.consume(1);
        if byte == b'\n' {
            self.place.line += 1;
            self.place.column = 1;
        } else {
            self.place.column += 1;
        }
        Ok(Some(byte))
    }

    /// The first byte after blanks, commas and comments.
    fn skip_blank(&mut self) -> Result<Option<u8>, ImportError> {
        let mut in_comment = false;
        loop {
            match self.peek()? {
                Some(byte) if in_comment => in_comment = !matches!(byte, b'\n' | b'\r'),
                Some(b';') => in_comment = true,
                Some(b' ' | b'\t' | b'\r' | b'\n' | b',') => {}
                Some(b':') if self.is_json => {}
                other => return Ok(other),
            }
            self.left = FORM_MAX.min(self.left + 1);
            self.take()?;
        }
    }

    /// Reads a required form, skipping any that `#_` discards.
    fn required_form(&mut self, depth: usize) -> Result<Form, ImportError> {
        let place = self.place;
        loop {
            match self.skip_blank()? {
                Some(byte @ (b']' | b')' | b'}')) => return Err(self.unmatched(byte)),
                None => return Err(place.cut("the file ends where a form is expected")),
                Some(_) => {}
            }
            if let Some(form) = self.form(depth)? {
                return Ok(form);
            }
        }
    }

    fn unmatched(&self, byte: u8) -> ImportError {
        self.place
            .error(format!("unmatched {:?}", char::from(byte)))
    }

    /// Reads one form. Returns `None` if `#_` discards it.
    fn form(&mut self, depth: usize) -> Result<Option<Form>, ImportError> {
        if depth == DEPTH_MAX {
            return Err(self
                .place
                .error(format!("EDN values are nested more than {DEPTH_MAX} deep")));
        }
        let place = self.place;
        Ok(Some(match self.skip_blank()? {
            None => return Err(place.cut("the file ends where a form is expected")),
            Some(b'"') => self.string()?,
            Some(b'[') => Form::Vector(self.until(b']', depth)?),
            Some(b'(') => Form::Vector(self.until(b')', depth)?),
            Some(b'{') => Form::Map(self.map(depth)?),
            Some(b'#') => {
                self.take()?;
                match self.peek()? {
                    Some(b'{') => Form::Set(self.until(b'}', depth)?),
                    Some(b'_') => {
                        self.take()?;
                        self.required_form(depth + 1)?;
                        return Ok(None);
                    }
                    // `##Inf` and similar.
                    Some(b'#') => {
                        self.take()?;
                        Form::Symbol(self.atom()?)
                    }
                    // A tagged form: the tag is ignored.
                    _ => {
                        self.atom()?;
                        self.required_form(depth + 1)?
                    }
                }
            }
            Some(b'^') => {
                self.take()?;
                self.required_form(depth + 1)?;
                self.required_form(depth + 1)?
            }
            Some(b'\\') => Form::Symbol(self.character()?),
            Some(byte @ (b']' | b')' | b'}')) => return Err(self.unmatched(byte)),
            Some(_) => classify(self.atom()?),
        }))
    }

    fn map(&mut self, depth: usize) -> Result<Vec<(Form, Form)>, ImportError> {
        let place = self.place;
        let mut all = self.until(b'}', depth)?.into_iter();
        let mut entries = Vec::with_capacity(all.len() / 2);
        while let Some(key) = all.next() {
            let value = all
                .next()
                .ok_or_else(|| place.error("a map key has no value"))?;
            entries.push((key, value));
        }
        Ok(entries)
    }

    /// A character such as `\a`, `\newline` or `\[`.
    fn character(&mut self) -> Result<String, ImportError> {
        let place = self.place;
        self.take()?;
        let first = self
            .take()?
            .ok_or_else(|| place.cut("the file ends within a character"))?;
        let mut bytes = vec![b'\\', first];
        bytes.extend(self.atom_bytes()?);
        String::from_utf8(bytes).map_err(|_| place.error("not UTF-8"))
    }

    fn until(&mut self, end: u8, depth: usize) -> Result<Vec<Form>, ImportError> {
        let place = self.place;
        self.take()?;
        let mut all = Vec::new();
        loop {
            match self.skip_blank()? {
                Some(byte) if byte == end => {
                    self.take()?;
                    return Ok(all);
                }
                None => {
                    return Err(place.cut("the file ends before this bracket is closed"));
                }
                Some(_) => all.extend(self.form(depth + 1)?),
            }
        }
    }

    fn atom(&mut self) -> Result<String, ImportError> {
        let place = self.place;
        let bytes = self.atom_bytes()?;
        if bytes.is_empty() {
            return Err(match self.take()? {
                None => place.cut("the file ends where a form is expected"),
                Some(_) => place.error("expected a form"),
            });
        }
        String::from_utf8(bytes).map_err(|_| place.error("not UTF-8"))
    }

    fn atom_bytes(&mut self) -> Result<Vec<u8>, ImportError> {
        let mut bytes = Vec::new();
        while let Some(byte) = self.peek()? {
            if byte.is_ascii_whitespace() || b",;\"[](){}".contains(&byte) {
                break;
            }
            bytes.push(byte);
            self.take()?;
        }
        Ok(bytes)
    }

    fn string(&mut self) -> Result<Form, ImportError> {
        let place = self.place;
        self.take()?;
        let mut bytes = Vec::new();
        loop {
            match self.take()? {
                None => return Err(place.cut("the file ends within a string")),
                Some(b'"') => break,
                Some(b'\\') => bytes.extend(self.escaped()?.to_string().bytes()),
                Some(byte) => bytes.push(byte),
            }
        }
        let text = String::from_utf8(bytes).map_err(|_| place.error("the string is not UTF-8"))?;
        Ok(Form::String(text))
    }

    fn utf16_unit(&mut self, place: Position) -> Result<u16, ImportError> {
        let mut code = 0;
        for _ in 0..4 {
            let byte = self
                .take()?
                .ok_or_else(|| place.cut("the file ends within a string"))?;
            let digit = char::from(byte)
                .to_digit(16)
                .and_then(|digit| u16::try_from(digit).ok());
            code =
                code * 16 + digit.ok_or_else(|| place.error("expected four hexadecimal digits"))?;
        }
        Ok(code)
    }

    fn escaped(&mut self) -> Result<char, ImportError> {
        let place = self.place;
        Ok(match self.take()? {
            Some(b'n') => '\n',
            Some(b't') => '\t',
            Some(b'r') => '\r',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'u') => {
                let first = self.utf16_unit(place)?;
                let mut units = vec![first];
                if (0xd800..0xdc00).contains(&first) {
                    if (self.take()?, self.take()?) != (Some(b'\\'), Some(b'u')) {
                        return Err(place.error("expected the second half of a surrogate pair"));
                    }
                    units.push(self.utf16_unit(place)?);
                }
                let mut all = char::decode_utf16(units);
                match all.next() {
                    Some(Ok(character)) => character,
                    _ => char::REPLACEMENT_CHARACTER,
                }
            }
            None => return Err(place.cut("the file ends within a string")),
            Some(_) => return Err(place.error("unknown escape sequence")),
        })
    }
}

impl Reader<&[u8]> {
    pub(super) fn rest(&self) -> &[u8] {
        self.input
    }
}

fn classify(atom: String) -> Form {
    match atom.as_str() {
        "nil" | "null" => Form::Nil,
        "true" => Form::Bool(true),
        "false" => Form::Bool(false),
        text => {
            if let Some(keyword) = text.strip_prefix(':') {
                Form::Keyword(keyword.to_owned())
            } else if let Ok(number) = text.strip_suffix('N').unwrap_or(text).parse() {
                Form::Int(number)
            } else {
                Form::Symbol(atom)
            }
        }
    }
}
