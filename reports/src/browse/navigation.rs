//! The links by which every served page leads back to the list of runs, and to its job.

use maud::{Markup, html};

use crate::document::job_page;

/// `job` is the directory of the job's page. The links leave any frame that the page is in.
pub(super) fn links_back(job: Option<&str>) -> Markup {
    html! {
        nav.back.small aria-label="Back" {
            a href="/" target="_top" { "All runs" }
            @if let Some(dir) = job { " · " a href=(job_page(dir)) target="_top" { "Job" } }
        }
    }
}

/// Adds the links to a stored page of any release. Other sites open in a new tab, since they do not load in a frame.
pub fn with_navigation(page: &str, job: Option<&str>) -> String {
    let main = format!("<main>{}", links_back(job).into_string());
    page.replacen("<main>", &main, 1).replace(
        r#"<a href="https://"#,
        r#"<a target="_blank" href="https://"#,
    )
}
