//! Moves between the pages of `gauntlet serve`.

use serde_json::json;
use tempfile::TempDir;

use super::devtools::Browser;
use super::explorer::Explorer;
use super::{KILLED_IN_ADDITION, judged, pictures};
use crate::serve::write_job;
use crate::server::Server;

/// Two runs that violate a guarantee, of which the first belongs to a job, and one that passes.
const RUNS: [(&str, &str); 3] = [
    (
        "3.5.1/defrag-crash",
        "job/defrag-crash/20261217T101112.000Z-1-7",
    ),
    (
        KILLED_IN_ADDITION,
        "auth-member-crash/20261217T101113.000Z-2-7",
    ),
    ("3.6.17/partitions", "partitions/20261217T101114.000Z-3-7"),
];

struct Site {
    page: Explorer,
    server: Server,
    dir: TempDir,
}

impl Site {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for (run, name) in RUNS {
            std::fs::create_dir_all(dir.path().join(name)).unwrap();
            judged(run, &dir.path().join(name));
        }
        write_job(
            &dir.path().join("job"),
            RUNS[0].1.strip_prefix("job/").unwrap(),
            "new",
        );
        let mut page = Explorer(Browser::start());
        page.0.size(1_280, 800);
        let server = Server::over(dir.path());
        Self { page, server, dir }
    }

    fn load(&mut self, path: &str) {
        self.page.0.load("about:blank");
        self.page
            .0
            .load(&format!("http://{}{path}", self.server.address));
    }

    /// Clicks, and returns the path and query of the page that this opens.
    fn navigate(&mut self, selector: &str) -> String {
        self.page.0.navigate_by(|browser| {
            browser.run(&format!("document.querySelector({selector:?}).click()"));
        });
        let address = self.page.0.run("location.pathname + location.search");
        address.as_str().unwrap().to_owned()
    }
}

#[test]
#[ignore = "needs Chromium"]
fn every_page_leads_back_to_its_job_and_the_list() {
    let mut site = Site::start();
    let report = format!("/{}/report.html", RUNS[0].1);
    site.load("/job/");
    assert_eq!(site.navigate(".surprise h2 a"), report);
    site.page
        .0
        .wait_for("document.getElementById('figure').dataset.ready");
    site.page.0.shoot(&pictures().join("served-report.png"));
    assert_eq!(site.page.0.run(super::MISSING_FROM_FIRST_SCREEN), json!([]));
    super::assert_accessible(&mut site.page.0, "a served report");
    assert_eq!(
        site.page.0.run("document.querySelector('.fix a').target"),
        "_blank"
    );
    assert_eq!(site.navigate(".back a:last-child"), "/job/index.html");
    assert_eq!(site.navigate(".back a"), "/");

    std::fs::remove_dir_all(site.dir.path().join(RUNS[0].1)).unwrap();
    site.load(&report);
    assert!(site.page.text("h1").contains("was deleted"));
    assert_eq!(site.page.texts(".back a"), ["All runs", "Job"]);
    site.load("/nothing");
    assert_eq!(site.navigate(".back a"), "/");
}

#[test]
#[ignore = "needs Chromium"]
fn a_comparison_needs_two_runs_and_otherwise_keeps_the_search() {
    let mut site = Site::start();
    for ticks in [0, 1, 3] {
        site.load("/?q=etcd");
        site.page.0.run(&format!(
            "[...document.querySelectorAll('[name=run]')].slice(0, {ticks}).forEach((box) => box.click())"
        ));
        site.navigate("#pair button");
        assert!(site.page.text("[role=alert]").contains("exactly two"));
        assert_eq!(site.page.texts("[name=run]:checked").len(), ticks);
        assert_eq!(
            site.page
                .0
                .run("document.querySelector('[type=search]').value"),
            "etcd"
        );
    }
    site.page.click("[name=run]");
    site.navigate("#pair button");
    assert_eq!(site.page.texts("iframe").len(), 2);
}

#[test]
#[ignore = "needs Chromium"]
fn a_comparison_opens_on_its_reports_and_keeps_their_views() {
    let mut site = Site::start();
    let path = format!("/?run={}&run={}", RUNS[0].1, RUNS[1].1);
    site.load(&path);
    site.page.0.shoot(&pictures().join("pair-1280.png"));
    let frame = site
        .page
        .0
        .run("document.querySelector('iframe').getBoundingClientRect().top");
    assert!(frame.as_f64().unwrap() < 200.0, "{frame}");
    assert!(
        site.page
            .texts("tr:has(td.odd + td.odd) th")
            .contains(&"converges".to_owned())
    );
    let steps: Vec<u32> = site
        .page
        .texts("tbody th")
        .iter()
        .filter_map(|name| name.strip_prefix("steps.")?.split('.').next()?.parse().ok())
        .collect();
    assert!(steps.is_sorted() && steps.last() > Some(&9), "{steps:?}");

    // The frame reports the view that it was given, whereupon the page writes its address in its own form.
    site.load(&format!("{path}#right=show=fault"));
    assert_eq!(
        site.page
            .0
            .run("document.querySelectorAll('a.whole')[1].hash"),
        "#show=fault"
    );
    site.page
        .0
        .wait_for("location.hash === '#right=show%3Dfault'");
    assert!(
        site.navigate("figure:last-child a.whole")
            .ends_with("-2-7/report.html")
    );
    site.page
        .0
        .wait_for("document.querySelector('[data-tab=fault]')?.ariaPressed === 'true'");
}
