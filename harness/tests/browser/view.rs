//! A report as a web application: its links, its keyboard, and small windows.

use serde_json::json;

use super::explorer::Explorer;
use super::overview::span;
use super::{KILLED_IN_ADDITION, pictures};

const VIEW: &str = "#details, #status, #viewer [aria-pressed=true], #rows [aria-selected=true]";

/// Whether the focused element is in the window, and not covered.
const IS_FOCUS_VISIBLE: &str = "new Promise(requestAnimationFrame).then(() => {
    const node = document.activeElement, box = node.getBoundingClientRect();
    const top = Math.max(box.top, 0), bottom = Math.min(box.bottom, innerHeight);
    const heights = [0.1, 0.5, 0.9].map((share) => top + (bottom - top) * share);
    return node !== document.body && heights.some((y) => node.contains(document.elementFromPoint(box.left + box.width / 2, y)));
})";

/// Lists the controls and legends of the explorer that are hidden, or cut off at its side.
const CUT_OFF: &str =
    "[...document.querySelectorAll('#tabs button, #filters > *, #status > *')].filter((node) => {
    const box = node.getBoundingClientRect(), parent = node.parentElement.getBoundingClientRect();
    return !box.width || box.right > parent.right + 1 || box.bottom > parent.bottom + 1;
}).map((node) => node.outerHTML)";

fn open_small() -> Explorer {
    let mut page = Explorer::of_recorded(KILLED_IN_ADDITION);
    page.0.size(1_280, 800);
    page.follow("");
    page
}

#[test]
#[ignore = "needs Chromium"]
fn a_link_to_a_section_keeps_the_view() {
    let mut page = open_small();
    for (link, id) in [("nav a:last-child", "checks-head"), ("nav a", "viewer")] {
        page.follow("#time=1-3&member=m2&history=a/1");
        let view = (page.texts(VIEW), span(&mut page));
        page.click(link);
        page.reload_at(id);
        assert_eq!((page.texts(VIEW), span(&mut page)), view);
        page.0.wait_for(&format!(
            "Math.abs(document.getElementById('{id}').getBoundingClientRect().top) < 20"
        ));
    }

    page.follow("");
    page.click("[data-view=whole]");
    page.press("Escape");
    page.press("f");
    page.press("p");
    let view = page.texts(VIEW);
    page.reload_at("full=panel");
    assert_eq!(page.texts(VIEW), view);
    assert!(view.contains(&"Whole run".to_owned()), "{view:?}");
    assert_eq!(page.0.complaints(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn a_link_opens_its_check_and_says_what_it_cannot_show() {
    let mut page = open_small();
    let name = page.texts(".guarantees a").remove(0);
    page.click(".guarantees a");
    assert_eq!(page.text(".checks [open] .name"), name);
    page.follow("#check-converges");
    page.0
        .wait_for("document.getElementById('check-converges').open");

    page.follow("#member=m9&row=request-999999");
    assert!(
        page.text("#status")
            .contains("no row request-999999 and no member m9")
    );
    assert_eq!(page.text("[name=member] :checked"), "All members");
    assert!(!page.texts("#rows .line").is_empty());
}

#[test]
#[ignore = "needs Chromium"]
fn a_key_leads_to_its_own_history() {
    let mut page = open_small();
    page.click("[data-view=whole]");
    page.click("[data-tab=request]");
    page.filter("key", "a/2");
    let is_history = |text: &String| text.starts_with("History of");
    for selects_row in [false, true] {
        if selects_row {
            page.click("#rows .line:nth-child(12) > :first-child");
        }
        let mut offers = page.texts("#details .shortcuts button, #status button");
        offers.retain(is_history);
        assert_eq!(offers, ["History of a/2"; 2]);
    }
    page.click("#clear");
    let key = page.texts("#rows .key").remove(0);
    page.click("#rows .key");
    assert_eq!(page.text("#status b"), format!("History of {key}"));
}

#[test]
#[ignore = "needs Chromium"]
fn the_listed_keys_work_on_a_fresh_page() {
    let mut page = open_small();
    for keys in [
        &["+"][..],
        &["-"],
        &["0"],
        &["ArrowRight"],
        &["ArrowLeft"],
        &["?", "?", "ArrowDown"],
        &["?", "End"],
    ] {
        page.follow("");
        let before = (page.text("#details"), span(&mut page));
        keys.iter().for_each(|key| page.press(key));
        assert_ne!((page.text("#details"), span(&mut page)), before, "{keys:?}");
        assert_eq!(page.0.run(IS_FOCUS_VISIBLE), true, "{keys:?}");
    }
}

#[test]
#[ignore = "needs Chromium"]
fn the_focus_stays_visible() {
    let mut page = open_small();
    page.press("f");
    for _ in ["without the panel", "with it"] {
        for _ in 0..50 {
            page.press("Tab");
            // After the last control, the focus is in the browser's own.
            let focused = page.0.run("document.activeElement.outerHTML.slice(0, 80)");
            if !focused.as_str().unwrap().starts_with("<body") {
                assert_eq!(page.0.run(IS_FOCUS_VISIBLE), true, "{focused}");
            }
        }
        page.0.run("document.getElementById('figure').focus()");
        page.press("p");
    }

    page.follow("#history=a/1");
    page.0.run("document.getElementById('rows').focus()");
    page.press("Home");
    let leftmost = page.text("#details");
    page.press("ArrowRight");
    assert_ne!(page.text("#details"), leftmost);
    page.press("Tab");
    assert_eq!(page.text(":focus"), "Back to the list");
    page.press("Enter");
    assert_eq!(page.0.run("document.activeElement.id"), "rows");
    assert_eq!(page.texts(".versions"), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn nothing_in_the_explorer_is_cut_off() {
    let mut page = open_small();
    for width in [1_280, 700, 390] {
        page.0.size(width, 800);
        for (name, window) in [("page", ""), ("full", "&full=panel")] {
            page.follow(&format!("#history=a/1{window}"));
            assert_eq!(page.0.run(CUT_OFF), json!([]), "{width}, {name}");
            page.0
                .shoot(&pictures().join(format!("history-{name}-{width}.png")));
        }
    }
}

#[test]
#[ignore = "needs Chromium"]
fn a_pass_names_the_faults_that_it_counts() {
    let mut page = Explorer::of_recorded("3.6.17/partitions");
    let screen = page.text(".first");
    for part in ["Faults: ", " was cut off at ", "How the cluster reacted: "] {
        assert!(screen.contains(part), "{part}: {screen}");
    }
}
