//! Reads the table of requests in `requests.txt`.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::calls::Call;
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Accounts,
    Reset,
    Reads,
    Streams,
    Writes,
}

#[derive(Clone, Copy)]
pub(super) struct RequestRow {
    pub(super) call: Call,
    variant: &'static str,
    template: &'static str,
    /// Whether the request can change the store, so that it belongs in the history.
    pub(super) is_recorded: bool,
}

impl Section {
    pub(super) fn rows(self) -> impl Iterator<Item = RequestRow> {
        let heading = format!("[{self:?}]").to_lowercase();
        let lines = include_str!("requests.txt").lines();
        let lines = lines.skip_while(move |line| *line != heading).skip(1);
        lines.map_while(move |line| {
            let mut columns = line.splitn(3, '|').map(str::trim);
            Some(RequestRow {
                call: Call::from_name(columns.next()?)?,
                variant: columns.next()?,
                template: columns.next()?,
                is_recorded: !matches!(self, Self::Reads | Self::Streams),
            })
        })
    }
}

impl RequestRow {
    pub(super) const fn read(call: Call, variant: &'static str, template: &'static str) -> Self {
        Self {
            call,
            variant,
            template,
            is_recorded: false,
        }
    }

    /// For example, `KV/Put with prevKv`.
    pub(super) fn title(&self) -> String {
        format!("{} {}", self.call, self.variant)
            .trim_end()
            .to_owned()
    }

    /// Encodes the messages. `None` stands for a response that follows without another message.
    pub(super) fn encode(
        &self,
        variables: &[(&str, String)],
    ) -> anyhow::Result<Vec<Option<Vec<u8>>>> {
        let fill = |text: String, (name, value): &(&str, String)| text.replace(name, value);
        let mut json =
            serde_json::from_str(&variables.iter().fold(self.template.to_owned(), fill))?;
        encode_bytes(self.call, "", &mut json);
        let messages = json
            .as_array()
            .map_or(std::slice::from_ref(&json), Vec::as_slice);
        let encode = |message: &Value| {
            (!message.is_null())
                .then(|| self.call.encode(message))
                .transpose()
        };
        messages
            .iter()
            .map(|message| encode(message).map_err(anyhow::Error::msg))
            .collect()
    }
}

/// Whether a field holds bytes, which are base64 in JSON.
pub(super) fn is_bytes(call: Call, field: &str) -> bool {
    matches!(field, "key" | "keys" | "rangeEnd" | "value")
        || field == "name" && call.is_lock_or_election()
}

fn encode_bytes(call: Call, field: &str, json: &mut Value) {
    match json {
        Value::String(text) if is_bytes(call, field) => *text = BASE64_STANDARD.encode(&text),
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| encode_bytes(call, field, item)),
        Value::Object(fields) => fields
            .iter_mut()
            .for_each(|(name, value)| encode_bytes(call, name, value)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Section::*;
    use super::*;

    #[test]
    fn the_table_has_valid_and_distinct_requests_for_every_call() {
        let numbers = ["$start", "$revision", "$previous", "$member"];
        let mut variables = Vec::from(numbers.map(|name| (name, "5".to_owned())));
        variables.push(("$permission", "{}".into()));
        let rows = |sections: &[Section]| {
            Vec::from_iter(sections.iter().flat_map(|section| section.rows()))
        };
        let all = rows(&[Accounts, Reset, Reads, Streams, Writes]);
        let lines = include_str!("requests.txt").lines();
        assert_eq!(
            all.len(),
            lines
                .filter(|line| line.starts_with(char::is_alphabetic))
                .count()
        );
        for row in all {
            let message = row.encode(&variables).unwrap().remove(0).unwrap();
            let recorded = client::rpc::recorded::request(row.call, &message);
            let needs_record = row.is_recorded && row.call != Call::Authenticate;
            assert!(recorded.is_some() || !needs_record, "{}", row.title());
        }
        let observed = rows(&[Reads, Streams, Writes]);
        assert_eq!(
            BTreeSet::from_iter(observed.iter().map(RequestRow::title)).len(),
            observed.len()
        );
        assert_eq!(
            BTreeSet::from_iter(observed.iter().map(|row| row.call)).len(),
            Call::ALL.len()
        );
    }
}
