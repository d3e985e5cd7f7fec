//! Translates a message as a scenario has it into protobuf's JSON, and finds its mistakes field by field.
//!
//! The two differ in placeholders, and in keys and values, which a scenario may write as `{ text = "…" }`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::placeholders::Placeholders;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use scenarios::Mistake;
use serde_json::{Map, Value, json};

/// Longer strings are not mistaken for text, and not quoted in messages.
const TEXT_BYTES_MAX: usize = 200;

pub(super) struct Translator<'a> {
    placeholders: &'a Placeholders,
    path: Vec<String>,
    pub(super) errors: Vec<Mistake>,
    pub(super) warnings: Vec<Mistake>,
}

impl<'a> Translator<'a> {
    pub(super) fn new(placeholders: &'a Placeholders) -> Self {
        Self {
            placeholders,
            path: Vec::new(),
            errors: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Translates the step's field `name`. The result is meaningless if there are errors.
    pub(super) fn translate(
        &mut self,
        name: &str,
        descriptor: &MessageDescriptor,
        written: &toml::Table,
    ) -> Value {
        self.path = vec![name.to_owned()];
        self.message(descriptor, &json!(written))
    }

    fn mistake(&self, message: String) -> Mistake {
        Mistake {
            path: self.path.clone(),
            message,
        }
    }

    fn reject(&mut self, message: String) -> Value {
        self.errors.push(self.mistake(message));
        Value::Null
    }

    fn message(&mut self, descriptor: &MessageDescriptor, written: &Value) -> Value {
        let Some(written) = written.as_object() else {
            return self.reject("this must be a table".into());
        };
        let mut translated = Map::new();
        let mut spellings = BTreeMap::new();
        for (name, value) in written {
            self.path.push(name.clone());
            let field = descriptor
                .get_field_by_json_name(name)
                .or_else(|| descriptor.get_field_by_name(name));
            if let Some(field) = field {
                if let Some(other) = spellings.insert(field.number(), name) {
                    translated.remove(other);
                    let why = format!("this is the same field as {other:?}, which is ignored");
                    self.warnings.push(self.mistake(why));
                }
                translated.insert(name.clone(), self.field(&field, value));
            } else {
                self.reject(describe_unknown_field(descriptor));
            }
            self.path.pop();
        }
        translated.into()
    }

    fn field(&mut self, field: &FieldDescriptor, written: &Value) -> Value {
        if !field.is_list() {
            return self.item(field, written);
        }
        let Some(items) = written.as_array() else {
            return self.reject("this must be an array".into());
        };
        let mut translated = Vec::new();
        for (index, item) in items.iter().enumerate() {
            self.path.push(index.to_string());
            translated.push(self.item(field, item));
            self.path.pop();
        }
        translated.into()
    }

    fn item(&mut self, field: &FieldDescriptor, written: &Value) -> Value {
        match field.kind() {
            Kind::Message(descriptor) => self.message(&descriptor, written),
            Kind::Bytes => self.bytes(field, written),
            kind => {
                let filled = self.placeholders.fill(written);
                if parse_scalar(field, &filled).is_some() {
                    return filled;
                }
                let allowed = describe_kind(&kind);
                let written = written.to_string();
                self.reject(format!(
                    "{written:.TEXT_BYTES_MAX$} is not valid here; allowed: {allowed}"
                ))
            }
        }
    }

    fn bytes(&mut self, field: &FieldDescriptor, written: &Value) -> Value {
        let form = written.as_object().filter(|table| table.len() == 1);
        let string = |name: &str| form?.get(name)?.as_str();
        if let Some(text) = string("text") {
            return STANDARD.encode(text).into();
        }
        let Some(encoded) = string("base64").or(written.as_str()) else {
            return self.reject(r#"allowed: { text = "…" }, or a string in base64"#.into());
        };
        let quoted = if encoded.len() <= TEXT_BYTES_MAX {
            json!(encoded).to_string()
        } else {
            "\"…\"".into()
        };
        let filled = self.placeholders.fill(&encoded.into());
        let Some(prost_reflect::Value::Bytes(decoded)) = parse_scalar(field, &filled) else {
            return self.reject(format!(
                "{quoted} is not base64; for text, write {{ text = {quoted} }}"
            ));
        };
        if form.is_none() && is_probably_text(encoded, &decoded) {
            self.warnings.push(self.mistake(format!(
                "{quoted} is read as base64, which gives binary data; write {{ text = {quoted} }} for text, or \
                 {{ base64 = {quoted} }} if that is intended"
            )));
        }
        filled
    }
}

/// Parses one value of a field, as the whole message will be parsed.
fn parse_scalar(field: &FieldDescriptor, value: &Value) -> Option<prost_reflect::Value> {
    let value = if field.is_list() {
        json!([value])
    } else {
        value.clone()
    };
    let json = json!({ field.json_name(): value });
    let message = DynamicMessage::deserialize(field.parent_message().clone(), json).ok()?;
    match message.get_field(field).into_owned() {
        prost_reflect::Value::List(mut items) => items.pop(),
        scalar => Some(scalar),
    }
}

/// Whether a string is valid base64 only by accident: it has no padding, and does not decode to text.
fn is_probably_text(encoded: &str, decoded: &[u8]) -> bool {
    let is_printable =
        |letter: char| !letter.is_control() || letter.is_whitespace() || letter == '\0';
    let decodes_to_text = str::from_utf8(decoded).is_ok_and(|text| text.chars().all(is_printable));
    encoded.len() <= TEXT_BYTES_MAX && !encoded.ends_with('=') && !decodes_to_text
}

fn describe_unknown_field(descriptor: &MessageDescriptor) -> String {
    let names: Vec<_> = descriptor
        .fields()
        .map(|field| field.name().to_owned())
        .collect();
    if names.is_empty() {
        format!("unknown field; {} has none", descriptor.name())
    } else {
        format!("unknown field; allowed: {}", names.join(", "))
    }
}

fn describe_kind(kind: &Kind) -> String {
    match kind {
        Kind::Bool => "true or false".into(),
        Kind::String => "a string".into(),
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().map(|it| it.name().to_owned()).collect();
            names.join(", ")
        }
        _ => "an integer, or a placeholder that exists at this step, such as \"$revision\"".into(),
    }
}

/// Whether a message uses a placeholder. Text has none.
pub(super) fn uses_placeholder(written: &toml::Table, name: &str) -> bool {
    fn is_in(value: &toml::Value, name: &str) -> bool {
        match value {
            toml::Value::String(text) => text.contains(&format!("${name}")),
            toml::Value::Array(items) => items.iter().any(|item| is_in(item, name)),
            toml::Value::Table(table) => uses_placeholder(table, name),
            _ => false,
        }
    }
    written
        .iter()
        .any(|(key, value)| key != "text" && is_in(value, name))
}

#[cfg(test)]
mod tests {
    use client::calls::Call;

    use super::*;

    /// Translates a transaction with one put, and returns the put and the numbers of errors and warnings.
    fn translate_put(fields: &str) -> (Value, usize, usize) {
        let written = format!("success = [{{ requestPut = {{ {fields} }} }}]");
        let placeholders = Placeholders::any();
        let mut translator = Translator::new(&placeholders);
        let txn = translator.translate("request", &Call::Txn.input(), &written.parse().unwrap());
        let put = txn["success"][0]["requestPut"].clone();
        (put, translator.errors.len(), translator.warnings.len())
    }

    #[test]
    fn text_is_encoded_as_it_stands() {
        let fields = "key.text = 'é', value.text = '$added', lease = '$revision'";
        let put = json!({"key": "w6k=", "value": "JGFkZGVk", "lease": "20"});
        assert_eq!(translate_put(fields), (put, 0, 0));
        let table = format!("put = {{ {fields} }}").parse().unwrap();
        assert!(uses_placeholder(&table, "revision") && !uses_placeholder(&table, "added"));
    }

    #[test]
    fn a_string_stays_base64_and_gets_a_warning_if_it_looks_like_text() {
        for (key, warnings) in [
            ("/registry/pods/a", 1),
            ("foo", 1),
            ("test", 1),
            ("Zm9v", 0),
            ("YWIA", 0),
            ("AA==", 0),
            ("/w==", 0),
            ("", 0),
        ] {
            let put = json!({ "key": key });
            let plain = translate_put(&format!("key = '{key}'"));
            assert_eq!(plain, (put.clone(), 0, warnings), "{key}");
            assert_eq!(translate_put(&format!("key.base64 = '{key}'")), (put, 0, 0));
        }
    }

    #[test]
    fn every_mistake_is_found() {
        let (_, errors, warnings) = translate_put(
            "key = 'a key', value.txt = 'a', lease.text = '1', ky = 1, prevKv = true, prev_kv = false",
        );
        assert_eq!((errors, warnings), (4, 1));
    }
}
