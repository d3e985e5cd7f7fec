//! Embeds the run's plan and verdict in `report.html`, so that the run can be reproduced from its report alone.

use checker::known::{Failure, Target};
use checker::verdict::{Guarantee, Judgement, Verdict};
use maud::{Markup, html};
use scenarios::plan::Plan;
use serde::de::DeserializeOwned;

/// The tag that precedes the plan in `report.html`. Data from a run cannot imitate it, because every `<` in text and
/// attributes is escaped.
const OPEN: &str = r#"<pre id="plan-toml">"#;
const CLOSE: &str = "</pre>";

/// The HTML entities to decode in an embedded plan, with their characters. The ampersand is last, so that `&amp;lt;`
/// becomes `&lt;`. `&nbsp;` is included because browsers write it when they save a page.
const ESCAPES: [(&str, &str); 5] = [
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&quot;", "\""),
    ("&nbsp;", "\u{a0}"),
    ("&amp;", "&"),
];

pub(crate) fn plan(plan: &Plan) -> Markup {
    html! { pre #plan-toml { (plan.to_toml()) } }
}

const VERDICT: &str = r#"<data id="verdict" value=""#;

const SHOWN: &str = r#"<data id="shown" value=""#;

const TARGET: &str = r#"<data id="target" value=""#;

/// Embeds the verdict and violated guarantees for [`verdict_in`], and the failures for [`shown_in`].
pub(crate) fn verdict(judgement: &Judgement) -> Markup {
    let names = judgement.broken().map(Guarantee::name);
    let words: Vec<_> = std::iter::once(judgement.verdict.name())
        .chain(names)
        .collect();
    let shown = serde_json::to_string(&Failure::with_failed_step(judgement)).unwrap_or_default();
    html! {
        data #verdict value=(words.join(",")) {}
        data #shown value=(shown) {}
    }
}

/// Extracts the failures from a `report.html`. Empty for older reports, which do not embed them.
pub fn shown_in(html: &str) -> Vec<Failure> {
    json_after(SHOWN, html).unwrap_or_default()
}

/// Embeds a run's target in its `report.html`, for [`target_in`].
pub fn embed_target(page: &mut String, target: &Target) {
    if let Some(position) = page.find(SHOWN) {
        let json = serde_json::to_string(target).unwrap_or_default();
        page.insert_str(
            position,
            &html! { data #target value=(json) {} }.into_string(),
        );
    }
}

pub fn target_in(html: &str) -> Option<Target> {
    json_after(TARGET, html)
}

fn json_after<T: DeserializeOwned>(tag: &str, html: &str) -> Option<T> {
    let (_, rest) = html.split_once(tag)?;
    let (escaped, _) = rest.split_once('"')?;
    serde_json::from_str(&unescape(escaped)).ok()
}

/// Extracts the verdict and the violated guarantees from a `report.html`.
pub fn verdict_in(html: &str) -> Option<(Verdict, Vec<Guarantee>)> {
    const VERDICTS: [Verdict; 4] = [
        Verdict::Holds,
        Verdict::Violated,
        Verdict::Inconclusive,
        Verdict::NotRun,
    ];
    let (_, rest) = html.split_once(VERDICT)?;
    let mut words = rest.split_once('"')?.0.split(',');
    let first = words.next()?;
    let verdict = VERDICTS
        .into_iter()
        .find(|verdict| verdict.name() == first)?;
    Some((
        verdict,
        words.filter_map(|word| word.parse().ok()).collect(),
    ))
}

/// Extracts the text of `plan.toml` from a `report.html`, if it is there.
pub fn plan_in(html: &str) -> Option<String> {
    let (_, rest) = html.split_once(OPEN)?;
    let (escaped, _) = rest.split_once(CLOSE)?;
    Some(unescape(escaped))
}

pub(crate) fn unescape(escaped: &str) -> String {
    let text = escaped.to_owned();
    ESCAPES
        .iter()
        .fold(text, |text, (from, to)| text.replace(from, to))
}
