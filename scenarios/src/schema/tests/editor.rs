//! Asks taplo, the language server of most TOML editors, for completions.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

struct Server {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Server {
    fn send(&mut self, mut message: Value) {
        message["jsonrpc"] = "2.0".into();
        let body = message.to_string();
        let input = self.process.stdin.as_mut().unwrap();
        write!(input, "Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    }

    fn receive(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            let mut header = String::new();
            self.output.read_line(&mut header).unwrap();
            self.output.read_line(&mut header).unwrap();
            let length = header
                .split_whitespace()
                .nth(1)
                .expect("taplo is missing, or offered no completions in time");
            let mut body = vec![0; length.parse().unwrap()];
            self.output.read_exact(&mut body).unwrap();
            let message = serde_json::from_slice(&body).unwrap();
            if is_wanted(&message) {
                return message;
            }
        }
    }

    fn request(&mut self, method: &str, params: &Value) -> Value {
        self.send(json!({"id": 1, "method": method, "params": params}));
        self.receive(|message| message["method"].is_null())["result"].take()
    }
}

#[test]
#[ignore = "needs taplo"]
fn an_editor_completes_the_fields_of_steps() {
    let mut process = Command::new("timeout")
        .args(["60", "taplo", "lsp", "stdio"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let output = BufReader::new(process.stdout.take().unwrap());
    let mut server = Server { process, output };
    let dir = super::root()
        .join("scenarios/schema")
        .canonicalize()
        .unwrap();
    let folder = format!("file://{}", dir.display());
    server.request(
        "initialize",
        &json!({"capabilities": {}, "workspaceFolders": [{"uri": folder, "name": "schema"}]}),
    );
    server.send(json!({"method": "initialized", "params": {}}));
    let question = server.receive(|message| message["method"] == "workspace/configuration");
    // Without catalogs, taplo downloads nothing.
    let settings = json!({"schema": {"enabled": true, "catalogs": []}});
    let count = question["params"]["items"].as_array().unwrap().len();
    server.send(json!({"id": question["id"], "result": vec![settings; count]}));

    for (step, field) in [
        ("", "do"),
        ("do = 'kill'", "target"),
        ("do = 'request'", "no_success"),
        ("do = 'arm'", "symbol"),
    ] {
        let uri = format!("{folder}/{field}.toml");
        let text = format!("#:schema scenario.json\n[[step]]\n{step}\n\n");
        let document = json!({"uri": uri, "languageId": "toml", "version": 1, "text": text});
        let place = json!({"textDocument": {"uri": uri}, "position": {"line": text.lines().count() - 1, "character": 0}});
        // The server loads its settings and the schema in the background.
        let items = loop {
            server.send(
                json!({"method": "textDocument/didOpen", "params": {"textDocument": document}}),
            );
            std::thread::sleep(Duration::from_millis(300));
            if let Value::Array(items) = server.request("textDocument/completion", &place)
                && !items.is_empty()
            {
                break items;
            }
        };
        assert!(items.iter().any(|item| item["label"] == field), "{field}");
    }
    server.request("shutdown", &Value::Null);
    server.send(json!({"method": "exit"}));
    server.process.wait().unwrap();
}
