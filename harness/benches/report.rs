//! The size of a report, and the time to write, open, filter and zoom it, by the number of requests. Needs Chromium.
//!
//! `cargo bench --profile dev -p gauntlet --bench report` simulates a run with 40 clients. Times are the page's
//! processor time until it is redrawn. Filtering is the range over six filters, each a median of five. On two busy
//! vCPUs:
//!
//! | requests | rows | size | opening | filtering | zooming |
//! | --- | --- | --- | --- | --- | --- |
//! | 10,000 | 12,970 | 0.43 MB | 0.3 s | 22–43 ms | 44 ms |
//! | 100,000 | 125,044 | 2.74 MB | 1.0 s | 51–90 ms | 54 ms |

#[allow(dead_code, reason = "shared with the browser tests")]
#[path = "../tests/browser/devtools.rs"]
mod devtools;
#[path = "../../reports/tests/synthetic/mod.rs"]
mod synthetic;

use std::time::Instant;

use devtools::Browser;
use serde_json::json;

const FILTERS: [(&str, &str); 6] = [
    ("text", "c7.1"),
    ("key", "k/3"),
    ("revision", "500-900"),
    ("lease", "7b"),
    ("client", "c7"),
    ("member", "m2"),
];
const REPETITIONS: usize = 5;

/// The CPU time of the page's thread so far, in milliseconds.
fn cpu_time(browser: &mut Browser) -> f64 {
    let response = browser.call("Performance.getMetrics", json!({}));
    let mut metrics = response["metrics"].as_array().expect("metrics").iter();
    let tasks = metrics.find(|metric| metric["name"] == "TaskDuration");
    tasks.expect("a duration")["value"]
        .as_f64()
        .expect("seconds")
        * 1e3
}

/// The CPU time of a script and of the frame that it causes.
fn cost(browser: &mut Browser, script: &str) -> f64 {
    let before = cpu_time(browser);
    browser.run(&format!(
        "{script}; new Promise((done) => requestAnimationFrame(() => setTimeout(done)))"
    ));
    cpu_time(browser) - before
}

/// The median cost of a script, starting from the whole run without filters.
fn median_cost(browser: &mut Browser, script: &str) -> f64 {
    let mut costs = [(); REPETITIONS].map(|()| {
        cost(browser, "document.querySelectorAll('#clear, [data-view=whole]').forEach((button) => button.click())");
        cost(browser, script)
    });
    costs.sort_by(f64::total_cmp);
    costs[REPETITIONS / 2]
}

fn main() {
    let dir = tempfile::tempdir().expect("a directory");
    for requests in [10_000, 100_000, 1_000_000] {
        let run = synthetic::long(requests);
        let began = Instant::now();
        let html = run.html();
        let (megabytes, took) = (html.len() as f64 / 1e6, began.elapsed());
        println!("{requests} requests: {megabytes:.2} MB, written in {took:.1?}");
        let page = dir.path().join("report.html");
        std::fs::write(&page, html).expect("written");

        let mut browser = Browser::start();
        browser.size(1_280, 900);
        browser.open(&page);
        let rows = browser.run("document.getElementById('status').textContent");
        println!("  open {rows}: {:.0} ms", cpu_time(&mut browser));
        for (name, value) in FILTERS {
            let input = format!("document.querySelector('#filters [name={name}]')");
            let script =
                format!("{input}.value = '{value}'; {input}.dispatchEvent(new Event('input'))");
            println!(
                "  filter by {name}: {:.0} ms",
                median_cost(&mut browser, &script)
            );
        }
        let zoom = "document.querySelector('[data-zoom]').click()";
        println!("  zoom: {:.0} ms", median_cost(&mut browser, zoom));
    }
}
