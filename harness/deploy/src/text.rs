//! Text with placeholders in braces.

use std::collections::BTreeMap;

/// The values of placeholders, by name.
pub type Variables = BTreeMap<String, String>;

/// Text in which a name in braces is a placeholder. `{{` and `}}` are literal braces, and `{env.NAME}` is a variable
/// of gauntlet's own environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Literal(String),
    Placeholder(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("unknown placeholder {{{name}}}; allowed: {allowed}")]
    Unknown { name: String, allowed: String },
    #[error("{0}")]
    Syntax(String),
}

impl Text {
    /// Parses text that may use these placeholders.
    pub fn parse(text: &str, placeholders: &[String]) -> Result<Self, TextError> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some(at) = rest.find(['{', '}']) {
            pieces.push(Piece::Literal(rest[..at].to_owned()));
            let brace = &rest[at..=at];
            rest = &rest[at + 1..];
            if let Some(after) = rest.strip_prefix(brace) {
                pieces.push(Piece::Literal(brace.to_owned()));
                rest = after;
                continue;
            }
            let Some((name, after)) = rest.split_once('}').filter(|_| brace == "{") else {
                return Err(TextError::Syntax(format!(
                    "unmatched {brace} in {text:?}; write {brace}{brace} for a literal brace"
                )));
            };
            pieces.push(parse_placeholder(name, placeholders)?);
            rest = after;
        }
        pieces.push(Piece::Literal(rest.to_owned()));
        Ok(Self(pieces))
    }

    pub fn uses(&self, placeholder: &str) -> bool {
        let mut pieces = self.0.iter();
        pieces.any(|piece| matches!(piece, Piece::Placeholder(name) if name == placeholder))
    }

    /// Replaces each placeholder with its value.
    pub fn fill(&self, value_of: impl Fn(&str) -> String) -> String {
        let pieces = self.0.iter().map(|piece| match piece {
            Piece::Literal(text) => text.clone(),
            Piece::Placeholder(name) => value_of(name),
        });
        pieces.collect()
    }

    /// Whether every placeholder has a value that is not empty.
    pub(crate) fn can_fill_from(&self, variables: &Variables) -> bool {
        self.0.iter().all(|piece| match piece {
            Piece::Literal(_) => true,
            Piece::Placeholder(name) => variables.get(name).is_some_and(|value| !value.is_empty()),
        })
    }

    pub(crate) fn fill_from(&self, variables: &Variables) -> String {
        self.fill(|name| variables.get(name).cloned().unwrap_or_default())
    }
}

fn parse_placeholder(name: &str, placeholders: &[String]) -> Result<Piece, TextError> {
    if let Some(variable) = name.strip_prefix("env.") {
        let value = std::env::var(variable).map_err(|_| {
            TextError::Syntax(format!(
                "{{{name}}}: set the environment variable {variable}"
            ))
        })?;
        crate::secrets::note_inherited(variable, &value);
        return Ok(Piece::Literal(value));
    }
    if placeholders.iter().any(|known| known == name) {
        return Ok(Piece::Placeholder(name.to_owned()));
    }
    let allowed = placeholders.iter().map(|known| format!("{{{known}}}"));
    Err(TextError::Unknown {
        name: name.to_owned(),
        allowed: Vec::from_iter(allowed).join(", "),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_inserted_verbatim() {
        let text = Text::parse("{{{a}}}:{env.PATH}", &["a".into()]).unwrap();
        let expected = "{{a} $x}:".to_owned() + &std::env::var("PATH").unwrap();
        assert_eq!(text.fill(|_| "{a} $x".into()), expected);
        let error = Text::parse("{env.GAUNTLET_UNSET}", &[]).unwrap_err();
        assert!(error.to_string().contains("set the environment variable"));
    }
}
