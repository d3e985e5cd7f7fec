//! Headless Chromium, driven by the DevTools protocol: NUL-terminated JSON messages over two pipes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The timeout for each response.
const PATIENCE: Duration = Duration::from_secs(60);

/// One browser with one tab.
pub(crate) struct Browser {
    process: Child,
    requests: ChildStdin,
    messages: Receiver<Value>,
    session: String,
    last: u64,
    /// Errors that pages have logged since they were last collected.
    complaints: Vec<String>,
    /// The number of pages that have loaded.
    loads: u64,
    _profile: TempDir,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let profile = tempfile::tempdir().expect("a directory");
        // The protocol uses file descriptors 3 and 4, which the shell sets up.
        let mut process = Command::new("sh")
            .args([
                "-c",
                "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1",
            ])
            .arg("chromium")
            .args([
                "--headless",
                "--remote-debugging-pipe",
                "--no-sandbox",
                "--disable-gpu",
            ])
            .args(["--no-first-run", "--disable-background-networking"])
            .args([
                "--disable-component-update",
                "--disable-sync",
                "--hide-scrollbars",
            ])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a shell");
        let answers = process.stdout.take().expect("a pipe");
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            for message in BufReader::new(answers).split(0) {
                let message = message.expect("a message");
                let message = serde_json::from_slice(&message).expect("JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let mut browser = Self {
            requests: process.stdin.take().expect("a pipe"),
            process,
            messages,
            session: String::new(),
            last: 0,
            complaints: Vec::new(),
            loads: 0,
            _profile: profile,
        };
        let tab = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let tab = json!({"targetId": tab["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", tab)["sessionId"].clone();
        browser.session = session.as_str().expect("a session").into();
        for domain in ["Page", "Runtime", "Log", "Performance"] {
            browser.call(
                &format!("{domain}.enable"),
                json!({"timeDomain": "threadTicks"}),
            );
        }
        browser
    }

    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.last += 1;
        let mut request = json!({"id": self.last, "method": method, "params": params});
        if !self.session.is_empty() {
            request["sessionId"] = self.session.clone().into();
        }
        let sent = write!(self.requests, "{request}\0");
        sent.expect("chromium: is it installed?");
        loop {
            let mut message = self.receive(method);
            if message["id"] == self.last {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    fn receive(&mut self, awaited: &str) -> Value {
        let message = self.messages.recv_timeout(PATIENCE);
        let message = message.unwrap_or_else(|_| panic!("chromium did not answer {awaited}"));
        match message["method"].as_str() {
            Some("Page.loadEventFired") => self.loads += 1,
            Some(
                "Runtime.exceptionThrown"
                | "Runtime.consoleAPICalled"
                | "Log.entryAdded"
                | "Page.javascriptDialogOpening",
            ) => self.complaints.push(message["params"].to_string()),
            _ => {}
        }
        message
    }

    /// Opens a file, and waits until its figure is drawn.
    pub(crate) fn open(&mut self, page: &Path) {
        self.visit(&format!("file://{}", page.display()));
    }

    /// Opens a report by its URL.
    pub(crate) fn visit(&mut self, address: &str) {
        self.call("Page.navigate", json!({"url": address}));
        self.wait_for("document.getElementById('figure')?.dataset.ready");
    }

    /// Opens any page by its URL, and waits until it has loaded.
    pub(crate) fn load(&mut self, address: &str) {
        self.call("Page.navigate", json!({"url": address}));
        self.wait_for("document.readyState === 'complete'");
    }

    /// Does something that opens another page, and waits until that has loaded.
    pub(crate) fn navigate_by(&mut self, action: impl FnOnce(&mut Self)) {
        let loads = self.loads;
        action(self);
        while self.loads == loads {
            self.receive("the navigation");
        }
    }

    /// Waits until a JavaScript expression is true.
    pub(crate) fn wait_for(&mut self, condition: &str) {
        self.run(&format!(
            "new Promise((done) => {{ const look = () => ({condition}) ? done() : setTimeout(look, 20); look(); }})"
        ));
    }

    pub(crate) fn size(&mut self, width: u32, height: u32) {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 640});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    pub(crate) fn dark(&mut self, dark: bool) {
        let scheme = if dark { "dark" } else { "light" };
        let scheme = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        self.call("Emulation.setEmulatedMedia", json!({"features": scheme}));
    }

    /// Evaluates a JavaScript expression, and awaits it if it is a promise.
    pub(crate) fn run(&mut self, expression: &str) -> Value {
        let what = json!({"expression": expression, "awaitPromise": true, "returnByValue": true, "userGesture": true});
        let mut answer = self.call("Runtime.evaluate", what);
        assert!(
            answer["exceptionDetails"].is_null(),
            "{expression}: {answer}"
        );
        answer["result"]["value"].take()
    }

    pub(crate) fn shoot(&mut self, picture: &Path) {
        let whole = json!({"captureBeyondViewport": true});
        let answer = self.call("Page.captureScreenshot", whole);
        save(&answer, picture);
    }

    pub(crate) fn print(&mut self, paper: &Path) {
        let answer = self.call(
            "Page.printToPDF",
            json!({"printBackground": true, "preferCSSPageSize": true}),
        );
        save(&answer, paper);
    }

    pub(crate) fn complaints(&mut self) -> Vec<String> {
        std::mem::take(&mut self.complaints)
    }
}

fn save(answer: &Value, path: &Path) {
    let data = STANDARD.decode(answer["data"].as_str().expect("data"));
    std::fs::write(path, data.expect("base64")).expect("written");
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
