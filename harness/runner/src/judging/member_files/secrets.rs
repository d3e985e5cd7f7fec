//! Removes passwords, tokens and private values from log text.

use client::rpc::Credentials;
use deploy::secrets::{MASK, mask};

/// The endings of the names of fields that hold secrets.
const SECRET_NAMES: [&str; 5] = ["password", "passwd", "token", "secret", "authorization"];
const VALUE_NAMES: [&str; 2] = ["value", "val"];

/// Whether the values of keys may appear in a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Values {
    Shown,
    Hidden,
}

/// Whether [`redact`] may hide a field with this name. Its content must be quoted, so that its end can be found.
pub(super) fn may_be_hidden(name: &str) -> bool {
    is_hidden(name, Values::Hidden)
}

fn is_hidden(name: &str, values: Values) -> bool {
    let ends_with = |end: &&str| {
        name.as_bytes()[name.len().saturating_sub(end.len())..].eq_ignore_ascii_case(end.as_bytes())
    };
    SECRET_NAMES.iter().any(ends_with)
        || values == Values::Hidden
            && VALUE_NAMES
                .iter()
                .any(|value| name.eq_ignore_ascii_case(value))
}

/// Masks the content of secret fields, and anything that has the form of a token or of credentials.
pub(super) fn redact(text: &str, values: Values) -> String {
    let is_in_word = |char: char| char.is_ascii_alphanumeric() || matches!(char, '-' | '_' | '.');
    let text = mask(text).replace(Credentials::of("").password(), "password of ");
    let (mut redacted, mut rest) = (String::with_capacity(text.len()), text.as_str());
    while let Some(start) = rest.find(is_in_word) {
        redacted += &rest[..start];
        let after = rest[start..].trim_start_matches(is_in_word);
        let word = &rest[start..rest.len() - after.len()];
        redacted += if is_token(word) { MASK } else { word };
        rest = after;
        if is_hidden(word, values)
            && let Some(content) = field_content(word, after)
        {
            redacted += &after[..after.len() - content.len()];
            redacted += MASK;
            rest = skip_content(content);
        }
    }
    redacted + rest
}

/// The text from the start of a field's or flag's content, given the text `after` its name.
fn field_content<'a>(name: &str, after: &'a str) -> Option<&'a str> {
    let is_separator = |char| ":=".contains(char) || name.starts_with("--") && " ,".contains(char);
    let content = after
        .trim_start_matches(['\\', '"'])
        .strip_prefix(is_separator)?;
    Some(
        content
            .trim_start_matches(' ')
            .trim_start_matches("Bearer "),
    )
}

/// Skips a word or a quoted string, which may itself be part of a quoted string: `\"a\\\"b\"`.
fn skip_content(content: &str) -> &str {
    let unescaped = content.trim_start_matches('\\');
    let Some(quote) = unescaped
        .chars()
        .next()
        .filter(|char| "\"'".contains(*char))
    else {
        return content.trim_start_matches(|char: char| !char.is_whitespace());
    };
    let (depth, inner) = (content.len() - unescaped.len(), &unescaped[1..]);
    let end = inner.match_indices(quote).find(|(at, _)| {
        let backslashes = at - inner[..*at].trim_end_matches('\\').len();
        backslashes % (2 * depth + 2) == depth
    });
    end.map_or("", |(at, _)| &inner[at + 1..])
}

/// Whether a word is a JWT, or one of etcd's simple tokens: 16 letters, a dot and an index.
fn is_token(word: &str) -> bool {
    word.split_once('.').is_some_and(|(first, rest)| {
        let is_simple = first.len() == 16
            && first.bytes().all(|byte| byte.is_ascii_alphabetic())
            && rest.starts_with(|char: char| char.is_ascii_digit());
        is_simple || first.starts_with("eyJ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_in_every_form() {
        for (text, expected) in [
            (r#"token="a b" user=u"#, "token=*** user=u"),
            ("invalid auth token: abc", "invalid auth token: ***"),
            (
                "deleting token AbCdEfGhIjKlMnOp.17 for u",
                "deleting token *** for u",
            ),
            ("cannot parse eyJhb.eyJ1c.c2ln", "cannot parse ***"),
            (r#"<hashedPassword:"a\" b\\" x>"#, "<hashedPassword:*** x>"),
            (
                r#""<password:\"a\\\" b\" >" took"#,
                r#""<password:*** >" took"#,
            ),
            (r#"password:"cut sho"#, "password:***"),
            (r#"["--db-password","a b"]"#, r#"["--db-password",***]"#),
            ("at postgres://u:p@ss@db/x", "at postgres://u:***@db/x"),
            ("u:pw@tcp(db)/x", "u:***@tcp(db)/x"),
        ] {
            assert_eq!(redact(text, Values::Shown), expected);
        }
        let harmless = "simple token is not signed é\n\tetcd/v3@v3.5.5/auth/simple_token.go:114";
        assert_eq!(redact(harmless, Values::Hidden), harmless);
    }

    #[test]
    fn values_are_masked_only_if_private() {
        let text = r#"put:<key:"k" value:"a b" value_size:3 >"#;
        assert_eq!(redact(text, Values::Shown), text);
        let hidden = r#"put:<key:"k" value:*** value_size:3 >"#;
        assert_eq!(redact(text, Values::Hidden), hidden);
    }
}
