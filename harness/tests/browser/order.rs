//! The order and the model's states on the page of an imported history.

use std::process::Command;

use serde_json::{Value, json};

use super::devtools::Browser;
use super::{look, pictures};

const STATES: &str =
    "[...document.querySelectorAll('#details .state')].map(state => state.textContent)";

/// Whether the timeline has the colour of the first order's points, to the right of the lanes' heading.
const HAS_POINTS: &str = "(() => {
  const canvas = document.querySelector('#figure canvas');
  const { data } = canvas.getContext('2d').getImageData(100, 0, canvas.width - 100, canvas.height);
  return new Uint32Array(data.buffer).includes(0xffb3661f);
})()";

/// Opens the page of operations that ran one after the other. Each is a function and a value.
fn open(browser: &mut Browser, name: &str, operations: &[(&str, String)], flags: &[&str]) {
    let mut text = String::new();
    for (index, (function, value)) in operations.iter().enumerate() {
        for kind in ["invoke", "ok"] {
            text += &format!(
                "{{:process {}, :type :{kind}, :f :{function}, :value {value}}}\n",
                index % 3
            );
        }
    }
    let file = pictures().join(format!("order-{name}.edn"));
    let page = file.with_extension("html");
    std::fs::write(&file, text).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
    let output = command
        .arg("report")
        .arg(&file)
        .arg("--out")
        .arg(&page)
        .args(flags)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    look(browser, &page);
    browser.open(&page);
    assert_eq!(browser.run(HAS_POINTS), true, "{name}");
}

/// Presses a button of the details pane, and returns the states that it then shows.
fn press(browser: &mut Browser, label: &str) -> Value {
    browser.run(&format!(
        "[...document.querySelectorAll('#details button')].find(button => button.textContent === '{label}').click(), {STATES}"
    ))
}

#[test]
#[ignore = "needs Chromium"]
fn the_order_of_a_key_leads_from_its_initial_value_to_the_violation() {
    let browser = &mut Browser::start();
    let operations = [
        ("write", "[1 5]"),
        ("write", "[2 6]"),
        ("write", "[1 7]"),
        ("read", "[1 5]"),
    ];
    let operations = operations.map(|(function, value)| (function, value.to_owned()));
    open(browser, "keys", &operations, &["--initial", "<b>"]);
    let holds = |value: &str| format!("the register holds {value}");
    assert_eq!(browser.run(STATES), json!([holds("7")]));
    assert_eq!(press(browser, "Last step"), json!([holds("5"), holds("7")]));
    assert_eq!(
        press(browser, "Previous"),
        json!([holds("\"<b>\""), holds("5")])
    );
}

#[test]
#[ignore = "needs Chromium"]
fn large_states_show_what_matters_to_the_operation() {
    let browser = &mut Browser::start();
    let fill = |function: &'static str| -> Vec<_> {
        (0..40)
            .map(|element| (function, element.to_string()))
            .collect()
    };

    let mut set = fill("add");
    let kept: Vec<_> = (0..20)
        .chain(21..40)
        .map(|element| element.to_string())
        .collect();
    set.push(("read", format!("#{{{}}}", kept.join(" "))));
    open(browser, "set", &set, &[]);
    assert_eq!(
        browser.run(STATES),
        json!(["the set holds … 14 15 16 17 18 19 20 21 22 23 24 25 … (40 elements)"])
    );

    let mut queue = fill("enqueue");
    queue.push(("dequeue", "5".to_owned()));
    open(browser, "queue", &queue, &[]);
    assert_eq!(
        press(browser, "Last step")[1],
        "the queue holds 0 1 2 3 4 5 … 34 35 36 37 38 39 (40 elements)"
    );
}
