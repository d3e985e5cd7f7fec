//! Opens reports in a real browser, clicks through them, takes screenshots and prints them. The
//! screenshots are left in `target/tmp/reports`.

mod devtools;
mod explorer;
mod marks;
mod order;
mod overview;
mod served;
mod view;
use crate::server;
use crate::synthetic;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use checker::verdict::{Guarantee, Judgement, Verdict};
use devtools::Browser;
use flate2::read::GzDecoder;
use serde_json::json;

/// A run in which m5 is killed during its addition, and then rejects its clients.
const KILLED_IN_ADDITION: &str = "3.5.5/auth-member-crash";

/// Runs that together violate every guarantee, plus one that holds and one that is inconclusive.
const RUNS: [&str; 13] = [
    KILLED_IN_ADDITION,
    "3.5.5/states-defrag",
    "3.6.17/defrag-crash",
    "3.5.1/defrag-crash",
    "3.5.1/watch-tombstone",
    "3.7.4/lease-revoked",
    "3.7.4/apply-crash",
    "embedded/auth-stale-permissions-13883",
    "embedded/defrag-snapshot-20271",
    "embedded/auth-trespass-33343",
    "embedded/promotion-lost",
    "embedded/quota-22139",
    "embedded/steady-old-reads",
];

/// Expands every section, presses every button and key, and returns the elements that overflow the
/// page.
const CLICK_THROUGH: &str = r#"(async () => {
    const frame = () => new Promise(requestAnimationFrame);
    const figure = document.getElementById("figure");
    const key = (key) => figure.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true, cancelable: true }));
    for (const summary of document.querySelectorAll("details:not([open]) > summary")) summary.click();
    for (const button of document.querySelectorAll("button")) button.click(), await frame();
    for (const one of ["0", "+", "ArrowRight", "ArrowRight", "ArrowLeft", "Escape", "-", "0"]) key(one), await frame();
    const note = document.getElementById("note").textContent;
    const room = document.documentElement.clientWidth;
    const wide = document.documentElement.scrollWidth > room
        ? [...document.querySelectorAll("main *")].filter((one) => !one.closest(".scroll") && one.getBoundingClientRect().right > room + 1)
            .slice(0, 3).map((one) => one.outerHTML.slice(0, 200))
        : [];
    for (const summary of document.querySelectorAll("details[open] > summary")) summary.click();
    scrollTo(0, 0);
    return { note, wide };
})()"#;

fn pictures() -> PathBuf {
    let pictures = Path::new(env!("CARGO_TARGET_TMPDIR")).join("reports");
    std::fs::create_dir_all(&pictures).expect("a directory");
    pictures
}

/// Lists the short words in tables that are broken across lines.
const BROKEN_WORDS: &str = r"(() => {
  document.querySelectorAll('details').forEach(details => details.open = true);
  const texts = [...document.querySelectorAll('td, th')].flatMap(cell => [...cell.childNodes]);
  return texts.filter(node => node instanceof Text).flatMap(text =>
    [...text.data.matchAll(/(?<!\S)\w{2,9}(?!\S)/g)].filter(word => {
      const range = new Range();
      range.setStart(text, word.index);
      range.setEnd(text, word.index + word[0].length);
      return range.getClientRects().length > 1;
    }).map(word => word[0]));
})()";

/// Lists the labels of plots that overlap another label.
const OVERLAPPING_LABELS: &str = r"[...document.querySelectorAll('svg.plot')].flatMap(plot => {
  const labels = [...plot.querySelectorAll('text')].map(text => [text.textContent, text.getBoundingClientRect()]);
  const overlap = (a, b) => a !== b && a.left < b.right && b.left < a.right && Math.abs(a.top - b.top) < 8;
  return labels.filter(([, a]) => labels.some(([, b]) => overlap(a, b))).map(([text]) => text);
})";

/// Lists the parts of a failure's first screen that are empty, or need scrolling.
const MISSING_FROM_FIRST_SCREEN: &str = r"['h1', '.evidence', '.first .again', '#strip'].filter(selector => {
  const box = document.querySelector(selector).getBoundingClientRect();
  return box.height === 0 || box.bottom + scrollY > innerHeight;
})";

/// Asserts that axe finds no violation of its accessibility rules in the open page.
fn assert_accessible(browser: &mut Browser, name: &str) {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .with_file_name("axe/node_modules/axe-core/axe.min.js");
    let axe = std::fs::read_to_string(path).expect("axe-core, which .ci/run installs");
    let violations = browser.run(&format!(
        "{axe};
        axe.run({{ preload: false, iframes: false, resultTypes: ['violations'] }})
            .then(({{ violations }}) => violations.map(({{ id, nodes }}) => [id, nodes[0].html]))"
    ));
    assert_eq!(violations, json!([]), "{name}");
}

/// Checks a page at desktop and phone widths, in dark mode and in print.
fn look(browser: &mut Browser, page: &Path) {
    let name = page.file_stem().expect("a name").display().to_string();
    for width in [1_400, 390] {
        browser.size(width, 900);
        browser.open(page);
        browser.shoot(&page.with_file_name(format!("{name}-{width}.png")));
        let printed = browser.run(CLICK_THROUGH);
        assert_eq!(
            printed["note"], "Click for details; drag to zoom.",
            "{name}"
        );
        assert_eq!(
            printed["wide"],
            json!([]),
            "{name} is wider than {width} pixels"
        );
        for defects in [BROKEN_WORDS, OVERLAPPING_LABELS] {
            assert_eq!(browser.run(defects), json!([]), "{name}, {width}");
        }
    }
    assert_accessible(browser, &name);
    browser.size(1_400, 900);
    browser.dark(true);
    browser.open(page);
    browser.shoot(&page.with_file_name(format!("{name}-dark.png")));
    browser.dark(false);
    browser.print(&page.with_extension("pdf"));
    assert_eq!(browser.complaints(), [""; 0], "{name}");
}

/// Unpacks a recorded run and checks it.
fn judged(run: &str, dir: &Path) -> Judgement {
    let archive = format!("{}/tests/recorded/{run}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let archive = std::fs::File::open(archive).expect("a run");
    let unpacked = tar::Archive::new(GzDecoder::new(archive)).unpack(dir);
    unpacked.expect("an archive");
    let judged = runner::judging::judge_and_write(dir, false);
    judged.expect("a judgement").0
}

#[test]
#[ignore = "needs Chromium"]
fn reports_render_for_every_kind_of_verdict() {
    let mut browser = Browser::start();
    let mut broken = BTreeSet::new();
    for run in RUNS.iter().copied().map(Some).chain([None]) {
        let dir = tempfile::tempdir().expect("a directory");
        let judgement = if let Some(run) = run {
            judged(run, dir.path())
        } else {
            crate::fields::write_run_with_wrong_responses(dir.path());
            runner::judging::judge_and_write(dir.path(), false)
                .unwrap()
                .0
        };
        let run = run.unwrap_or("wrong-responses");
        let violated = judgement
            .checks
            .iter()
            .filter(|check| check.verdict == Verdict::Violated);
        broken.extend(violated.map(|check| check.guarantee.name()));
        let page = pictures().join(run.replace('/', "-") + ".html");
        std::fs::copy(dir.path().join("report.html"), &page).expect("a copy");
        look(&mut browser, &page);
        if judgement.verdict == Verdict::Violated {
            browser.size(1_280, 800);
            browser.open(&page);
            assert_eq!(browser.run(MISSING_FROM_FIRST_SCREEN), json!([]), "{run}");
        }
    }
    // Only scenarios with limits have that check.
    let all = Guarantee::ALL
        .iter()
        .filter(|guarantee| **guarantee != Guarantee::Limits);
    let all = all.map(|guarantee| guarantee.name());
    let unseen: Vec<_> = all.filter(|name| !broken.contains(name)).collect();
    assert_eq!(unseen, [""; 0], "no recorded run breaks these");
}

#[test]
#[ignore = "needs Chromium"]
fn markup_in_store_data_is_escaped() {
    let mut browser = Browser::start();
    let page = pictures().join("hostile.html");
    std::fs::write(&page, synthetic::hostile().html()).expect("written");
    look(&mut browser, &page);
    let strangers = browser.run("document.querySelectorAll('img, iframe, script').length");
    assert_eq!(strangers, 2, "the data and the script");
}

#[test]
#[ignore = "needs Chromium"]
fn histories_of_other_tools_render() {
    use crate::check_file::report::{VIOLATIONS, page_of};
    let mut browser = Browser::start();
    for (index, (history, _)) in VIOLATIONS.iter().enumerate() {
        let page = pictures().join(format!("imported-{index}.html"));
        std::fs::write(&page, page_of(history)).unwrap();
        look(&mut browser, &page);
        browser.size(1_280, 800);
        browser.open(&page);
        assert_eq!(browser.run(MISSING_FROM_FIRST_SCREEN), json!([]), "{index}");
        let axis_after_scrolling = "scrollBy(0, document.getElementById('figure').getBoundingClientRect().top + 30), \
            document.getElementById('axis').getBoundingClientRect().top";
        browser.size(1_280, 400);
        assert_eq!(browser.run(axis_after_scrolling), 0);
    }
}

/// The page's horizontal overflow in pixels.
const WIDE: &str = "document.documentElement.scrollWidth - document.documentElement.clientWidth";

#[test]
#[ignore = "needs Chromium"]
fn served_pages_fit_desktop_and_phone_widths() {
    let runs = tempfile::tempdir().expect("a directory");
    let names = ["3.5.1/defrag-crash", "3.6.17/defrag-crash"].map(|run| {
        let name = format!("defrag-crash/20261217T101112.000Z-{}-7", run.len());
        let dir = runs.path().join(&name);
        std::fs::create_dir_all(&dir).expect("a directory");
        judged(run, &dir);
        name
    });
    let server = server::Server::over(runs.path());
    let mut browser = Browser::start();
    let (place, [one, other]) = (format!("http://{}/", server.address), &names);
    for (name, address) in [
        ("list", place.clone()),
        ("pair", format!("{place}?run={one}&run={other}")),
    ] {
        for width in [1_400, 390] {
            browser.size(width, 900);
            browser.load(&address);
            browser.shoot(&pictures().join(format!("{name}-{width}.png")));
            assert_eq!(browser.run(WIDE), 0, "{name} is wider than {width} pixels");
            assert_accessible(&mut browser, name);
        }
    }
    // The sandbox of a served report must still allow it to draw its figure.
    browser.visit(&format!("{place}{one}/report.html"));
    browser.run("document.querySelector('[data-tab=fault]').click()");
    browser.wait_for("location.hash.includes('show=fault')");
    assert_eq!(browser.complaints(), [""; 0]);
}
