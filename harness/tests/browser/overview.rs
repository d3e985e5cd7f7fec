//! The picture of the whole run, and the room and colours of the timeline below it.

use serde_json::json;

use super::explorer::Explorer;

/// The timeline's span, in seconds.
pub(super) fn span(page: &mut Explorer) -> [f64; 2] {
    let edges = page
        .0
        .run("document.getElementById('strip').ariaValueText.split(' to ').map(parseFloat)");
    serde_json::from_value(edges).unwrap()
}

fn drag_frame(page: &mut Explorer, pixels: f64) {
    let start = page.centre("#strip i");
    for (kind, offset) in [
        ("mousePressed", 0.0),
        ("mouseMoved", pixels),
        ("mouseReleased", pixels),
    ] {
        let x = start["x"].as_f64().unwrap() + offset;
        page.0.call(
            "Input.dispatchMouseEvent",
            json!({"type": kind, "x": x, "y": start["y"], "button": "left"}),
        );
    }
}

fn height(page: &mut Explorer, id: &str) -> u64 {
    let script = format!(
        "new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame))
            .then(() => new Promise(requestAnimationFrame)).then(() => document.getElementById('{id}').offsetHeight)"
    );
    page.0.run(&script).as_u64().unwrap()
}

#[test]
#[ignore = "needs Chromium"]
fn dragging_the_frame_moves_the_timeline() {
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    let [from, until] = span(&mut page);
    let rows = page.text("#rows");
    drag_frame(&mut page, -100.0);
    let [moved_from, moved_until] = span(&mut page);
    assert!(moved_from < from);
    assert!(((moved_until - moved_from) - (until - from)).abs() < 0.001);
    assert_ne!(page.text("#rows"), rows);
    page.press("ArrowRight");
    assert!(span(&mut page)[0] > moved_from);

    page.click("[data-view=whole]");
    let [_, end] = span(&mut page);
    drag_frame(&mut page, 100.0);
    let [from, until] = span(&mut page);
    assert!(0.49 * end < from && from < until && until < 0.6 * end);
    assert_eq!(page.0.complaints(), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn empty_rows_take_no_room_and_the_full_window_gives_more() {
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    page.0.size(1_280, 800);
    let on_page = height(&mut page, "figure");
    page.press("f");
    let full = height(&mut page, "figure");
    assert!(
        on_page < full && full <= height(&mut page, "sheet"),
        "{on_page} {full}"
    );

    // Before the members start, there are only the axis and the two requests of the proof.
    page.follow("#time=0-0.0002");
    assert!(height(&mut page, "figure") < 120);
}

#[test]
#[ignore = "needs Chromium"]
fn no_finding_marks_a_sound_member_as_wrong() {
    let mut page = Explorer::of_recorded("3.5.1/defrag-crash");
    let faulty = page.text("h1 .odd");
    let mut marked = Vec::new();
    for index in 0..page.texts("#finding option").len() {
        page.0.run(&format!(
            "{{ const chooser = document.getElementById('finding');
            chooser.selectedIndex = {index};
            chooser.dispatchEvent(new Event('change')); }}"
        ));
        marked.extend(
            page.texts("#details .related:has(em) .quiet, #rows .line:has(em) > :nth-child(2)"),
        );
    }
    assert!(
        marked.len() > 1 && marked.iter().all(|origin| origin.contains(&faulty)),
        "{marked:?}"
    );
}

#[test]
#[ignore = "needs Chromium"]
fn a_bad_crash_state_is_in_view_and_leaves_its_member_sound() {
    let mut page = Explorer::of_recorded("3.5.5/states-defrag");
    let legend = page.text("#symbols");
    assert!(
        legend.contains("violation") && !legend.contains("faulty"),
        "{legend}"
    );
    let crashed_at: f64 = page
        .text("h1")
        .split(' ')
        .find_map(|word| word.parse().ok())
        .unwrap();
    let [from, until] = span(&mut page);
    assert!((from..until).contains(&crashed_at));
}
