//! Generates the schemas by asking the parsers: an unknown field makes a parser list the fields of a table, a value of each
//! type shows which types a field takes, and an unknown word lists the allowed ones. Descriptions come from the tables of
//! the manual. To update the files, run the test with `INSTA_UPDATE=always`.

mod editor;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use checker::verdict::FindingKind;
use serde_json::{Map, Value, json};

use crate::steps::ACTIONS;
use crate::stores::Feature;
use crate::stores::file::StoreFile;
use crate::{Error, Scenario};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A row of one of the manual's tables.
struct Row {
    heading: String,
    cells: Vec<String>,
}

fn manual_rows() -> Vec<Row> {
    let mut pages = Vec::from_iter(
        std::fs::read_dir(root().join("docs"))
            .unwrap()
            .map(|page| page.unwrap().path()),
    );
    pages.sort();
    let mut rows = Vec::new();
    for text in pages
        .iter()
        .filter_map(|page| std::fs::read_to_string(page).ok())
    {
        let mut heading = "";
        for line in text.lines() {
            if line.starts_with("## ") {
                heading = line;
            } else if let Some(cells) = line
                .strip_prefix("| `")
                .map(|_| line.trim_matches('|').split('|'))
            {
                rows.push(Row {
                    heading: heading.into(),
                    cells: cells.map(|cell| without_links(cell.trim())).collect(),
                });
            }
        }
    }
    rows
}

fn without_links(text: &str) -> String {
    let Some((before, rest)) = text.split_once("](") else {
        return text.into();
    };
    let (start, label) = before.rsplit_once('[').unwrap_or(("", before));
    format!(
        "{start}{label}{}",
        without_links(rest.split_once(')').map_or("", |(_, after)| after))
    )
}

/// The sections of the manual that describe each table of a file, by the table's name.
const SECTIONS: [(&str, &[&str]); 14] = [
    ("member", &["`[[cluster.member]]`"]),
    ("scenario", &["Top level"]),
    ("cluster", &["`[cluster]`"]),
    ("traffic", &["`[traffic]`"]),
    ("watchers", &["`[[traffic.watchers]]`", "`[traffic]`"]),
    ("limit", &["`[[limit]]`"]),
    ("step", &["`[[step]]`", "Armed faults"]),
    ("when", &["Events", "`[[step]]`"]),
    ("store", &["Store files"]),
    ("service", &["Services"]),
    ("remote", &["Members on other machines"]),
    ("bug", &["Fields"]),
    ("shows", &["Signatures"]),
    ("causes", &["Signatures"]),
];

/// Builds a whole file around a value.
type Wrap<'a> = &'a dyn Fn(Value) -> Value;

struct Prober {
    parse: fn(&str) -> Result<(), Error>,
    manual: Vec<Row>,
}

/// A field or word that no parser knows.
const UNKNOWN: &str = "qqqqqqqq";

impl Prober {
    fn errors(&self, file: &Value) -> Vec<String> {
        match (self.parse)(&toml::to_string(file).unwrap()) {
            Err(Error::File { problems, .. }) => problems
                .into_iter()
                .map(|problem| problem.message)
                .collect(),
            _ => Vec::new(),
        }
    }

    /// The names that the error about an unknown field or word allows.
    fn allowed(&self, file: &Value, is_field: bool) -> Option<Vec<String>> {
        let mut errors = self.errors(file).into_iter();
        let error = errors.find(|error| {
            error.contains(UNKNOWN)
                && error.contains("unknown ")
                && error.contains("unknown field") == is_field
        })?;
        let (_, list) = error
            .split_once("; allowed: ")
            .or(error.split_once(", expected "))?;
        let names: Vec<_> = if list.contains('`') {
            list.split('`').skip(1).step_by(2).collect()
        } else {
            list.split(", ").collect()
        };
        Some(names.into_iter().map(str::to_owned).collect())
    }

    fn takes(&self, name: &str, file: &Value) -> bool {
        let own = format!("{name}: this is of type");
        let wrong = [
            &own,
            "invalid type",
            "invalid length",
            "wanted ",
            "did not match",
        ];
        let is_wrong_type = |error: &String| wrong.iter().any(|words| error.contains(words));
        !self.errors(file).iter().any(is_wrong_type)
    }

    fn row(&self, table: &str, name: &str) -> Option<&Row> {
        let (_, headings) = SECTIONS.iter().find(|(of, _)| *of == table)?;
        let forms = [
            format!("`{name}`"),
            format!("`[{name}]`"),
            format!("`[[{name}]]`"),
            format!(".{name}]"),
            format!("`{name} = "),
        ];
        let is_named = |row: &&Row| forms.iter().any(|form| row.cells[0].contains(form));
        headings.iter().find_map(|heading| {
            self.manual
                .iter()
                .filter(|row| row.heading.contains(heading))
                .find(is_named)
        })
    }

    fn table(&self, name: &str, wrap: Wrap<'_>) -> Value {
        let Some(fields) = self.allowed(&wrap(json!({ UNKNOWN: 0 })), true) else {
            return json!({"type": "object"});
        };
        let mut properties = Map::new();
        for field in fields {
            let mut schema = match (name, field.as_str()) {
                ("scenario", "step") | ("step", "steps") => {
                    json!({"type": "array", "items": {"$ref": "#/definitions/step"}})
                }
                ("step", "do") => json!({}),
                _ => self.field(&field, &|value| wrap(json!({ &field: value })), true),
            };
            if let Some(row) = self.row(name, &field) {
                schema["description"] = row.cells.last().cloned().into();
            }
            properties.insert(field, schema);
        }
        json!({"type": "object", "properties": properties, "additionalProperties": false})
    }

    fn field(&self, name: &str, wrap: Wrap<'_>, may_nest: bool) -> Value {
        let takes = |sample| self.takes(name, &wrap(sample));
        let mut forms = Vec::new();
        if takes(json!(UNKNOWN)) {
            forms.push(
                match (
                    suggestions(name),
                    self.allowed(&wrap(json!(UNKNOWN)), false),
                ) {
                    (Some(words), _) => json!({"type": "string", "examples": words}),
                    (None, Some(words)) => json!({ "enum": words }),
                    (None, None) => json!({"type": "string"}),
                },
            );
        }
        for (kind, sample) in [("number", json!(1)), ("boolean", json!(true))] {
            forms.extend(takes(sample).then(|| json!({ "type": kind })));
        }
        if takes(json!({})) {
            forms.push(self.table(name, wrap));
        }
        // serde also reads a struct from an array, which no file does.
        if (takes(json!([])) || takes(json!([1])))
            && !(may_nest
                && forms
                    .last()
                    .is_some_and(|form| form["properties"].is_object())
                && !takes(json!([{}])))
        {
            let items = if may_nest {
                self.field(name, &|value| wrap(json!([value])), false)
            } else {
                json!({})
            };
            forms.push(json!({"type": "array", "items": items}));
        }
        match <[_; 1]>::try_from(forms) {
            Ok([only]) => only,
            Err(forms) => json!({ "anyOf": forms }),
        }
    }

    /// A step has the fields of all steps, and those of its action.
    fn step(&self) -> Value {
        let of = |base: Value| {
            self.table("step", &|mut fields| {
                fields
                    .as_object_mut()
                    .unwrap()
                    .extend(base.as_object().unwrap().clone());
                json!({"name": "s", "title": "S", "step": [fields]})
            })
        };
        let common = of(json!({"do": "sleep"}))["properties"].take();
        let (mut names, mut cases) = (Vec::new(), Vec::new());
        for action in ACTIONS.iter() {
            let is_own = |row: &&Row| {
                row.heading.contains("[[step]]")
                    && row.cells.len() == 3
                    && row.cells[0].contains(&format!("`{}`", action.name))
            };
            let row = self
                .manual
                .iter()
                .find(is_own)
                .unwrap_or_else(|| panic!("the manual lacks {}", action.name));
            names.push(json!({"const": action.name, "description": row.cells[2]}));
            let mut own = of(json!({"do": action.name}));
            // Some fields are allowed only beside another, such as `max` beside `metric`.
            for beside in own["properties"]
                .as_object()
                .unwrap()
                .clone()
                .keys()
                .filter(|field| common.get(field).is_none())
            {
                let file = json!({"step": [{"do": action.name, beside: "x", UNKNOWN: 0}]});
                if self
                    .allowed(&file, true)
                    .into_iter()
                    .flatten()
                    .any(|field| own["properties"].get(field).is_none())
                {
                    for (field, schema) in of(json!({"do": action.name, beside: "x"}))["properties"]
                        .as_object()
                        .unwrap()
                    {
                        own["properties"]
                            .as_object_mut()
                            .unwrap()
                            .entry(field)
                            .or_insert(schema.clone());
                    }
                }
            }
            for (field, schema) in own["properties"].as_object_mut().unwrap() {
                if common.get(field).is_some() {
                    *schema = json!({});
                } else if schema.get("description").is_none()
                    || action.name != "arm" && !["target", "as", "via"].contains(&field.as_str())
                {
                    schema["description"] = format!(
                        "Fields (default): {}. Effect: {}",
                        row.cells[1], row.cells[2]
                    )
                    .into();
                }
            }
            cases.push(json!({"if": {"properties": {"do": {"const": action.name}}, "required": ["do"]}, "then": own}));
        }
        let mut properties = common;
        properties["do"] = json!({ "anyOf": names });
        properties["repeat"] = json!({"description": "instead of `do`: how often `steps` are repeated, or \"releases\""});
        properties["steps"] = json!({"type": "array", "items": {"$ref": "#/definitions/step"}});
        for (field, schema) in fields_of_any_action(&cases) {
            properties
                .as_object_mut()
                .unwrap()
                .entry(field)
                .or_insert(schema);
        }
        // taplo completes nothing in a schema with `allOf`, and does not look into `then`.
        let rules = json!({"oneOf": [{"required": ["do"]}, {"required": ["repeat", "steps"]}], "allOf": cases});
        json!({"type": "object", "properties": properties, "if": {}, "then": rules})
    }
}

/// The fields that editors offer in a step, each with all its forms and the actions that take it.
fn fields_of_any_action(cases: &[Value]) -> Map<String, Value> {
    let mut uses: BTreeMap<&str, (Vec<&str>, Vec<Value>)> = BTreeMap::new();
    for (action, case) in ACTIONS.iter().zip(cases) {
        for (field, schema) in case["then"]["properties"].as_object().unwrap() {
            let (actions, forms) = uses.entry(field).or_default();
            let mut form = schema.clone();
            form.as_object_mut().unwrap().remove("description");
            actions.push(action.name);
            if !forms.contains(&form) {
                forms.push(form);
            }
        }
    }
    uses.into_iter()
        .map(|(field, (actions, mut forms))| {
            for form in &mut forms {
                form["description"] = format!("For: {}", actions.join(", ")).into();
            }
            (field.to_owned(), json!({ "anyOf": forms }))
        })
        .collect()
}

/// Words to offer for the fields whose parser allows others too, or checks them only later.
fn suggestions(field: &str) -> Option<Vec<String>> {
    let words: Vec<&str> = match field {
        "target" | "via" => vec!["leader", "follower", "random", "all", "joining", "m1"],
        "measure" => return Some(checker::measure::names()),
        "what" | "marks" => FindingKind::ALL.iter().map(|kind| kind.name()).collect(),
        "without" => Feature::ALL.iter().map(|feature| feature.name()).collect(),
        "during" => ACTIONS.iter().map(|action| action.name).collect(),
        _ => return None,
    };
    Some(words.into_iter().map(str::to_owned).collect())
}

fn generate(name: &str, title: &str, parse: fn(&str) -> Result<(), Error>) -> String {
    let prober = Prober {
        parse,
        manual: manual_rows(),
    };
    let mut schema = prober.table(name, &|file| file);
    if name == "scenario" {
        schema["required"] = json!(["name", "title"]);
        schema["definitions"] = json!({"step": prober.step()});
        // Files of the first release and varied scenarios have further fields.
        for field in [
            "expect",
            crate::variation::VARIATIONS,
            crate::variation::KEEPS_KNOWN_BUGS,
        ] {
            schema["properties"][field] = json!({"deprecated": true});
        }
    }
    if name == "known" {
        // `search::compare` reads these.
        let fields = Map::from_iter(
            ["difference", "reason", "scenario"]
                .map(|field| (field.into(), json!({"type": "string"}))),
        );
        schema["properties"]["accept"] = json!({
            "description": "differences between two builds that are intended",
            "type": "array",
            "items": {"type": "object", "properties": fields, "required": ["difference", "reason"], "additionalProperties": false},
        });
    }
    (schema["$schema"], schema["title"]) = (
        "http://json-schema.org/draft-07/schema#".into(),
        title.into(),
    );
    serde_json::to_string(&schema)
        .unwrap()
        .replace("{\"if\"", "\n{\"if\"")
        .replace("},\"", "},\n\"")
        + "\n"
}

#[test]
#[ignore = "slow"]
fn the_schemas_are_current() {
    let files = [
        (
            "scenario",
            generate("scenario", "gauntlet scenario", |text| {
                Scenario::built_in("s.toml", text).map(drop)
            }),
        ),
        (
            "store",
            generate("store", "gauntlet store file", |text| {
                StoreFile::parse("s.toml", text).map(drop)
            }),
        ),
        (
            "known",
            generate("known", "gauntlet known-bug file", |text| {
                crate::bugs::parse("s.toml", text).map(drop)
            }),
        ),
    ];
    for (name, text) in files {
        let path = root().join(format!("scenarios/schema/{name}.json"));
        if std::env::var("INSTA_UPDATE").is_ok_and(|mode| mode == "always") {
            std::fs::write(&path, &text).unwrap();
        }
        assert!(
            std::fs::read_to_string(&path).unwrap() == text,
            "{name}.json is outdated: run this test with --ignored and INSTA_UPDATE=always"
        );
    }
}

/// The errors that the Python package `jsonschema` finds in these TOML texts.
fn validate(schema: &str, texts: &[String]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("/usr/bin/python3");
    command.args([
        "-W",
        "ignore",
        "-m",
        "jsonschema",
        "--error-format",
        "{error.json_path}: {error.message}\n",
    ]);
    assert!(!texts.is_empty());
    for (number, text) in texts.iter().enumerate() {
        let file = dir.path().join(format!("{number}.json"));
        std::fs::write(&file, toml::from_str::<Value>(text).unwrap().to_string()).unwrap();
        command.arg("-i").arg(file);
    }
    let output = command
        .arg(root().join(format!("scenarios/schema/{schema}.json")))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.success(), errors.is_empty(), "{errors}");
    errors
}

#[test]
#[ignore = "needs python3-jsonschema"]
fn a_real_validator_accepts_the_built_in_files_and_rejects_mistakes() {
    let built_in = crate::library()
        .iter()
        .chain(crate::large_scenarios())
        .chain(crate::client_scenarios());
    let mut scenarios = Vec::from_iter(built_in.map(|scenario| scenario.text.clone()));
    scenarios.extend(
        crate::SURVEYS
            .iter()
            .map(|name| crate::find(name).unwrap().text),
    );
    assert_eq!(validate("scenario", &scenarios), "");

    let files_in = |dir: PathBuf| {
        std::fs::read_dir(dir)
            .into_iter()
            .flatten()
            .map(|file| file.unwrap().path())
    };
    let read = |path: PathBuf| {
        std::fs::read_to_string(&path)
            .ok()
            .filter(|_| path.extension().is_some_and(|end| end == "toml"))
    };
    let bugs = files_in(root().join("scenarios/bugs"))
        .filter_map(read)
        .filter(|text| text.contains("[[bug]]"));
    assert_eq!(validate("known", &Vec::from_iter(bugs)), "");
    let examples = files_in(root().join("examples"))
        .flat_map(files_in)
        .filter_map(read);
    let stores = examples.filter(|text| StoreFile::parse("s.toml", text).is_ok());
    assert_eq!(validate("store", &Vec::from_iter(stores)), "");

    let step = |fields: &str| format!("name = 's'\ntitle = 'S'\nstep = [{{ {fields} }}]");
    for (schema, text, error) in [
        ("scenario", step("do = 'partition'"), "partition"),
        (
            "scenario",
            step("do = 'cut', target = 'm1', for = '3 s'"),
            "'for' was unexpected",
        ),
        (
            "scenario",
            step("do = 'cut', target = 'm1', how = 'hard'"),
            "hard",
        ),
        (
            "scenario",
            step("do = 'heal', background = 'yes'"),
            "boolean",
        ),
        ("store", "comand = 'x'".into(), "comand"),
        ("known", "[[bug]]\nseverity = 'bad'".into(), "bad"),
    ] {
        assert!(
            validate(schema, std::slice::from_ref(&text)).contains(error),
            "{text}"
        );
    }
}
