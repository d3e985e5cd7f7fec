//! Fills in the values of a JSON request that are known only at run time, such as `$revision-3`.

use std::collections::BTreeMap;

use serde_json::Value;

#[derive(Clone, Debug, Default)]
pub struct Placeholders(pub BTreeMap<String, i128>);

impl Placeholders {
    /// Arbitrary values for all placeholders, for callers that only need a request's structure.
    pub fn any() -> Self {
        let members = (1..=9).map(|number| format!("member{number}"));
        let ports = (1..=3).map(|number| format!("port{number}"));
        let names = ["revision", "compacted", "modified", "added", "peer1"]
            .map(str::to_owned)
            .into_iter();
        let names = names.chain(members).chain(ports);
        Self(names.map(|name| (name, 20)).collect())
    }

    pub fn fill(&self, request: &Value) -> Value {
        match request {
            Value::String(text) => self
                .replace(text, |name, difference| {
                    self.0[name].saturating_add(difference).to_string()
                })
                .into(),
            Value::Array(list) => list.iter().map(|item| self.fill(item)).collect(),
            Value::Object(fields) => {
                let fields = fields.iter();
                let filled = fields.map(|(name, value)| (name.clone(), self.fill(value)));
                Value::Object(filled.collect())
            }
            other => other.clone(),
        }
    }

    /// Replaces each placeholder in a string, with its offset, by the result of `by`.
    pub fn replace(&self, text: &str, by: impl Fn(&str, i128) -> String) -> String {
        let mut filled = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            let (before, after) = rest.split_at(at);
            filled.push_str(before);
            let name = after[1..].split(|c: char| !c.is_ascii_alphanumeric());
            let name = name.clone().next().unwrap_or_default();
            if !self.0.contains_key(name) {
                filled.push('$');
                rest = &after[1..];
                continue;
            }
            rest = &after[1 + name.len()..];
            let sign = rest.starts_with(['+', '-']);
            let digits = rest.get(1..).filter(|_| sign).map_or(0, |rest| {
                rest.bytes().take_while(u8::is_ascii_digit).count()
            });
            let (difference, left) = match digits {
                0 => (0, rest),
                digits => (rest[..=digits].parse().unwrap_or(0), &rest[1 + digits..]),
            };
            filled.push_str(&by(name, difference));
            rest = left;
        }
        filled + rest
    }
}
