//! Filters, selects and links in a report's explorer, with real mouse and key events.

use checker::history::{Record, Request};
use reports::{LogEntry, LogEvent, MemberFiles, RaftEntry};
use serde_json::{Value, json};

use super::devtools::Browser;
use super::{judged, pictures};
use crate::synthetic::{self, HOSTILE};

pub(super) struct Explorer(pub(super) Browser);

impl Explorer {
    fn open(name: &str, html: &str) -> Self {
        let page = pictures().join(format!("explorer-{name}.html"));
        std::fs::write(&page, html).expect("written");
        let mut browser = Browser::start();
        browser.size(1_280, 1_400);
        browser.open(&page);
        Self(browser)
    }

    pub(super) fn of_recorded(run: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        judged(run, dir.path());
        let html = std::fs::read_to_string(dir.path().join("report.html"));
        Self::open(&run.replace('/', "-"), &html.expect("a report"))
    }

    /// The text of every element that matches a selector.
    pub(super) fn texts(&mut self, selector: &str) -> Vec<String> {
        let script =
            format!("[...document.querySelectorAll({selector:?})].map((node) => node.textContent)");
        serde_json::from_value(self.0.run(&script)).expect("texts")
    }

    pub(super) fn text(&mut self, selector: &str) -> String {
        self.texts(selector).join("\n")
    }

    fn count(&mut self, tab: &str) -> usize {
        let count = self.text(&format!("[data-tab={tab}] span"));
        count.replace(',', "").parse().expect("a count")
    }

    pub(super) fn centre(&mut self, selector: &str) -> Value {
        self.0.run(&format!(
            "new Promise(requestAnimationFrame).then(() => {{
                const node = document.querySelector({selector:?});
                node.scrollIntoView({{ block: 'nearest' }});
                const box = node.getBoundingClientRect();
                return {{ x: box.x + box.width / 2, y: box.y + box.height / 2 }};
            }})"
        ))
    }

    fn click_at(&mut self, point: &Value) {
        for kind in ["mouseMoved", "mousePressed", "mouseReleased"] {
            let event = json!({"type": kind, "x": point["x"], "y": point["y"], "button": "left", "clickCount": 1});
            self.0.call("Input.dispatchMouseEvent", event);
        }
    }

    pub(super) fn click(&mut self, selector: &str) {
        let point = self.centre(selector);
        self.click_at(&point);
    }

    pub(super) fn press(&mut self, key: &str) {
        let mut event = json!({"type": "keyDown", "key": key});
        // The browser's own actions need more than the key's name.
        match key {
            "Tab" => event["windowsVirtualKeyCode"] = 9.into(),
            "Enter" => event["text"] = "\r".into(),
            _ => {}
        }
        self.0.call("Input.dispatchKeyEvent", event);
    }

    /// Replaces all filters by one.
    pub(super) fn filter(&mut self, name: &str, value: &str) {
        self.click("#clear");
        let input = format!("document.querySelector('#filters [name={name}]')");
        self.0.run(&format!(
            "{input}.value = {value:?}; {input}.dispatchEvent(new Event('input'))"
        ));
    }

    /// Reloads the report once its address has this part.
    pub(super) fn reload_at(&mut self, part: &str) {
        self.0
            .wait_for(&format!("location.hash.includes({part:?})"));
        let fragment = self.0.run("location.hash");
        self.follow(fragment.as_str().expect("a fragment"));
    }

    /// Loads the report afresh with a fragment.
    pub(super) fn follow(&mut self, fragment: &str) {
        let address = self.0.run("location.href.split('#')[0]");
        self.0.load("about:blank");
        self.0
            .visit(&format!("{}{fragment}", address.as_str().expect("a URL")));
    }
}

fn member_files() -> MemberFiles {
    let line = |seconds: u64, member: &str, message: &str, fields: &str| LogEntry {
        at: seconds * 1_000_000_000,
        member: member.into(),
        message: message.into(),
        fields: fields.into(),
        event: Some(LogEvent::SnapshotInstalled),
        ..LogEntry::default()
    };
    let entry = |text: &str| RaftEntry {
        members: vec!["m1".into(), "m2".into()],
        text: text.into(),
        ..RaftEntry::default()
    };
    MemberFiles {
        logs: vec![
            line(1, "m1", HOSTILE, HOSTILE),
            line(5, "m2", "Restored (mvcc) store", "current-rev=77000"),
        ],
        raft_entries: vec![entry("put only/1"), entry("put only/10")],
        ..MemberFiles::default()
    }
}

#[test]
#[ignore = "needs Chromium"]
fn filters_and_zoom_choose_the_rows() {
    let mut run = synthetic::defrag_crash();
    let (mut of_client, mut of_member, mut leased) = (0, 0, 0);
    for record in &mut run.recorded.history.list {
        let Record::Invoke(invoke) = record else {
            continue;
        };
        of_client += usize::from(invoke.client == 3);
        of_member += usize::from(invoke.member == "m2");
        if let (Request::Put(put), 4) = (&mut invoke.request, invoke.client) {
            (put.key, put.lease) = ("only/1".into(), i64::MAX);
            leased += 1;
        }
    }
    assert!(of_client > 0 && leased > 0);
    let mut page = Explorer::open("filters", &run.html_with(&member_files()));
    page.click("[data-view=whole]");
    assert!(page.count("request") > 500 && page.texts("#rows .line").len() < 60);
    for (name, value, expected) in [
        ("client", "3", [of_client, 0, 0]),
        ("member", "m2", [of_member, 1, 2]),
        ("key", "only/1", [leased, 0, 1]),
        ("key", "only/*", [leased, 0, 2]),
        ("lease", "7fffffffffffffff", [leased, 0, 0]),
        ("lease", "9223372036854775807", [leased, 0, 0]),
        ("revision", "76,999-77001", [0, 1, 0]),
        ("revision", "76999..77001", [0, 1, 0]),
        ("revision", ">76999", [0, 1, 0]),
        ("revision", ">77001", [0, 0, 0]),
        ("revision", "soon", [0, 0, 0]),
        ("text", "(mvcc restored", [0, 1, 0]),
        ("text", "only/ -lease", [0, 0, 2]),
    ] {
        page.filter(name, value);
        let counts = ["request", "log", "raft"].map(|tab| page.count(tab));
        assert_eq!(counts, expected, "{name} {value}");
    }

    for invalid in ["soon", "9..5", ">"] {
        page.filter("revision", invalid);
        assert!(page.text("#status").starts_with("Invalid revision filter"));
        assert_eq!(page.texts("[aria-invalid=true]").len(), 1, "{invalid}");
    }

    page.follow("#time=0.5-2&show=log");
    assert_eq!(
        page.texts("#status > *"),
        ["1 row", "1 more outside the zoom"]
    );
    page.click("#rows .line");
    let details = page.text("#details");
    assert!(
        details.contains("<img src=x") && details.contains("\\u{1b}"),
        "{details}"
    );
    assert_eq!(page.texts("img"), [""; 0]);

    page.follow("#time=x-&show=nothing&row=request-x&constructor=%");
    assert_eq!(page.count("log"), 2);
    assert_eq!(page.0.complaints(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn selecting_moves_nothing_and_a_link_restores_the_view() {
    const BOXES: &str = "new Promise(requestAnimationFrame).then(() => JSON.stringify([...document.querySelectorAll('#tabs *, #rows, #details')]
        .map((node) => [node.offsetLeft, Math.round(node.getBoundingClientRect().top), node.offsetWidth, node.offsetHeight])))";
    const VIEW: &str = "#details, #status, #tabs [aria-pressed=true], #rows [aria-selected=true]";
    let mut page = Explorer::open("link", &synthetic::defrag_crash().html());
    page.0.size(1_280, 800);
    page.click("[data-view=whole]");
    page.centre("#checks-head");
    let boxes = page.0.run(BOXES);
    page.click("[data-tab=request]");
    page.filter("text", "put");
    page.click("#rows .line:nth-child(12) > :first-child");
    let clicked = page.text("#details");
    page.press("ArrowDown");
    let details = page.text("#details");
    assert!(
        clicked.contains("Response") && details != clicked,
        "{clicked}"
    );

    page.press("Enter");
    assert_eq!(page.0.run(BOXES), boxes);
    page.0.size(1_280, 1_400);
    page.centre("#strip");
    let bar = page.centre("#figure .picked");
    page.press("Escape");
    assert_ne!(page.text("#details"), details);
    page.click_at(&bar);
    assert_eq!(page.text("#details"), details);

    page.click("[data-tab=fault]");
    let view = page.texts(VIEW);
    page.reload_at("fault");
    assert_eq!(page.texts(VIEW), view);
    assert_eq!(page.0.complaints(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn a_click_in_the_timeline_shows_its_details_without_scrolling() {
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    page.0.size(1_280, 800);
    page.click(".proof .message.odd button");
    page.0.run("scrollTo(0, 0)");
    let bar = page.centre("#figure .picked");
    page.press("Escape");
    let scrolled = page.0.run("scrollY");
    page.click_at(&bar);
    assert!(page.text("#details").contains("Response"));
    let top = page
        .0
        .run("document.getElementById('details').getBoundingClientRect().top");
    assert!(
        (0.0..600.0).contains(&top.as_f64().expect("a number")),
        "{top}"
    );
    assert_eq!(page.0.run("scrollY"), scrolled);
    assert_eq!(page.0.complaints(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn wrong_response_is_beside_the_expected_one_and_leads_to_the_history_of_its_key() {
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    page.follow("#show=finding&text=converges+content");
    page.click("#rows .line");
    assert!(page.text(".expected h4").starts_with("Expected, as on m"));
    assert_ne!(
        page.text(".returned .kv.differs"),
        page.text(".expected .kv.differs")
    );
    let key = page.texts(".returned .kv.differs button").remove(0);
    page.click(".returned .kv.differs button");
    assert_eq!(page.text("#status b"), format!("History of {key}"));
    assert_eq!(page.texts("#columns span"), ["Revision", "m1", "m2", "m3"]);
    page.click("#rows .disputed mark");
    assert!(page.texts("#details .kv button").contains(&key));
}

#[test]
#[ignore = "needs Chromium"]
fn watch_finding_leads_to_its_message() {
    let mut page = Explorer::of_recorded("3.5.1/watch-tombstone");
    page.click("[data-view=whole]");
    page.click("#details .related:last-of-type");
    assert!(page.text("#details h3").ends_with("Watch message"));
    assert_eq!(page.text("#details h3 em"), "wrong");
    assert_ne!(page.text(".expected p"), "");
    let all = page.count("watch");
    page.click(".shortcuts button:last-child");
    assert_eq!(page.count("request"), 1);
    assert!((1..all).contains(&page.count("watch")));
}

#[test]
#[ignore = "needs Chromium"]
fn the_timeline_opens_on_the_counterexample_and_draws_the_chosen_finding() {
    const TOP_LANES: &str = "new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame)).then(() => {
        const copy = new OffscreenCanvas(1200, 80).getContext('2d');
        copy.drawImage(document.querySelector('#figure canvas'), 0, -22);
        const { data } = copy.getImageData(0, 0, 1200, 80);
        return data.filter((red, i) => i % 4 === 0 && red === 0xc5 && data[i + 1] === 0x34).length;
    })";
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    assert!(page.text("#details").contains("linearizable: violated"));
    let drawn = page.text("#counterexample");
    assert!(
        drawn.contains(" ended before ") && drawn.contains("Wrong: "),
        "{drawn}"
    );
    let red_pixels = page.0.run(TOP_LANES);
    assert!(red_pixels.as_u64().unwrap() > 50, "{red_pixels}");
    assert_eq!(page.texts(".end thead th")[1], page.text("h1 .odd"));

    page.0.run(
        "{ const chooser = document.getElementById('finding');
        chooser.value = [...chooser.options].find(({ text }) => text.startsWith('converges')).value;
        chooser.dispatchEvent(new Event('change')); }",
    );
    assert!(page.text("#details").contains("converges: violated"));
    assert_ne!(page.text("#counterexample"), drawn);
    assert_ne!(page.0.run(TOP_LANES), red_pixels);
    assert_eq!(page.0.complaints(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn the_full_window_keeps_the_time_axis_above_the_list() {
    const FITS: &str = "new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame)).then(() => {
        document.getElementById('sheet').scrollTop = 60;
        const [axis, rows] = ['axis', 'rows'].map((id) => document.getElementById(id).getBoundingClientRect());
        return axis.height > 0 && axis.top >= 0 && axis.bottom < rows.top && rows.bottom <= innerHeight && rows.height > 150;
    })";
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    page.press("f");
    page.press("p");
    for width in [390, 1_280] {
        page.0.size(width, 800);
        assert_eq!(page.0.run(FITS), json!(true), "{width}");
        page.0
            .shoot(&pictures().join(format!("full-window-{width}.png")));
    }
    page.press("?");
    assert!(
        page.text("#keys:not([hidden])")
            .contains("Zoom to the selection")
    );
    page.press("Escape");
    assert_eq!(page.texts("#keys[hidden], #viewer.full").len(), 2);
    page.press("Escape");
    assert!(page.text("#details").starts_with("Select a row"));
    page.press("Escape");
    assert_eq!(page.texts("#viewer.full"), [""; 0]);
    assert_eq!(page.0.complaints(), [""; 0]);
}
