//! Coverage reports, as text and as HTML.

use reports::coverage::{Coverage, Function, MAJOR, Package, Scenario, html, text};

fn function(name: &str, reached: u64, statements: u64, by: &[usize]) -> Function {
    Function {
        name: name.into(),
        place: "store.go:12".into(),
        statements,
        reached,
        by: by.to_vec(),
        left: match reached {
            460 => vec![(130, 130), (135, 139)],
            _ => Vec::new(),
        },
    }
}

fn package(name: &str, functions: Vec<Function>) -> Package {
    Package {
        name: name.into(),
        statements: functions.iter().map(|one| one.statements).sum(),
        reached: functions.iter().map(|one| one.reached).sum(),
        functions,
    }
}

fn coverage() -> Coverage {
    let scenario = |name: &str, reached, why: Option<&str>| Scenario {
        name: name.into(),
        title: "Members are <killed>".into(),
        runs: u64::from(why.is_none()),
        reached,
        alone: reached / 2,
        why: why.map(Into::into),
    };
    Coverage {
        major: MAJOR,
        minor: 0,
        build: "gauntlet 0.1.0".into(),
        store: "etcd 3.7.4".into(),
        began: "2026-12-18T17:00:00Z".into(),
        took_ms: 65_000,
        scenarios: vec![
            scenario("steady", 1460, None),
            scenario("power-loss", 0, Some("it needs root and /dev/fuse")),
        ],
        packages: vec![
            package(
                "auth",
                vec![
                    function("(*tokenJWT).assign", 0, 1800, &[]),
                    function("(*authStore).UserAdd", 460, 500, &[0]),
                ],
            ),
            package(
                "etcdserver/api/with/a/path/that/is/longer/than/a/terminal/has/room",
                vec![function("Small", 1000, 1000, &[0])],
            ),
            package("proxy/grpcproxy", vec![function("Serve", 0, 40, &[])]),
        ],
    }
}

#[test]
fn on_a_terminal() {
    let text = text(&coverage(), "runs");
    insta::assert_snapshot!(text);
    let widest = text.lines().map(|line| line.chars().count()).max();
    assert!(widest <= Some(80), "{widest:?}");
}

#[test]
fn page_lists_uncovered_code_and_escapes_markup() {
    let page = html(&coverage());
    for part in [
        "44 % of etcd 3.7.4 is covered",
        "(*tokenJWT).assign",
        "uncovered lines 130, 135–139",
        "And 1 fully covered.",
        "No coverage in proxy/grpcproxy.",
        "Members are &lt;killed&gt;",
        "it needs root and /dev/fuse",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(!page.contains("<script"));
    assert!(!page.contains("style="));
}
