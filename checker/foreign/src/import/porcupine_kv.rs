//! Reads Porcupine's key-value test data: one EDN map per event.

use std::io::BufRead;

use super::builder::{Builder, Completion};
use super::edn::{Form, Reader};
use super::{ImportError, Objects, Position};
use linearizability::models::KeyValueOp;

#[derive(Clone, Copy)]
enum Function {
    Get,
    Put,
    Append,
}

/// Reads Porcupine's key-value text, such as
/// `{:process 0, :type :invoke, :f :append, :key "0", :value "x"}`.
pub fn porcupine_kv(input: impl BufRead) -> Result<Objects<KeyValueOp>, ImportError> {
    let mut reader = Reader::new(input);
    let mut builder = Builder::new();
    let mut cut = None;
    while let Some((place, form)) = reader.next_until_cut(&mut cut)? {
        let keyword = |name: &str| match form.get(name) {
            Some(Form::Keyword(keyword)) => Ok(keyword.as_str()),
            _ => Err(place.error(format!("an event needs a keyword :{name}"))),
        };
        let process = match form.get("process") {
            Some(&Form::Int(process)) => u64::try_from(process).ok(),
            _ => None,
        };
        let process = process.ok_or_else(|| place.error("an event needs a number :process"))?;
        let function = match keyword("f")? {
            "get" => Function::Get,
            "put" => Function::Put,
            "append" => Function::Append,
            other => {
                return Err(place.error(format!(
                    "unknown operation :{other}: expected :get, :put or :append"
                )));
            }
        };
        let kind = keyword("type")?;
        let key = text(&form, "key", place)?;
        let value = || text(&form, "value", place);
        if kind == "invoke" {
            let value = match function {
                Function::Get => String::new(),
                Function::Put | Function::Append => value()?,
            };
            let object = builder.object(None, place)?;
            builder.invoke(process, object, (function, key, value), place)?;
            continue;
        }
        builder.complete(process, place, |(asked, key, asked_value)| {
            Ok(match (kind, asked) {
                ("ok", Function::Get) => Completion::Known(KeyValueOp::Get {
                    key,
                    value: value()?,
                }),
                ("ok", _) => Completion::Known(write(asked, key, asked_value)),
                ("info", Function::Put | Function::Append) => {
                    Completion::Unknown(write(asked, key, asked_value))
                }
                ("info" | "fail", _) => Completion::Nothing,
                (other, _) => {
                    return Err(place.error(format!(
                        "unknown type :{other}: expected :invoke, :ok, :fail or :info"
                    )));
                }
            })
        })?;
    }
    let unknown = |(function, key, value)| match function {
        Function::Get => Completion::Nothing,
        _ => Completion::Unknown(write(function, key, value)),
    };
    Ok(builder.finish(unknown, cut))
}

fn write(function: Function, key: String, value: String) -> KeyValueOp {
    match function {
        Function::Append => KeyValueOp::Append { key, value },
        Function::Put | Function::Get => KeyValueOp::Put { key, value },
    }
}

fn text(form: &Form, name: &str, place: Position) -> Result<String, ImportError> {
    match form.get(name) {
        Some(Form::String(text)) => Ok(text.clone()),
        _ => Err(place.error(format!("an event needs a string :{name}"))),
    }
}
