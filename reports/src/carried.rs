//! Embeds plan and verdict in the page, so that a run can be reproduced from its report.

use checker::known::Failure;
use checker::verdict::{Guarantee, Judgement, Verdict};
use maud::{Markup, html};
use scenarios::plan::Plan;

/// No text of a run can say this: in text and attributes every `<` is escaped.
const OPEN: &str = r#"<pre id="plan-toml">"#;
const CLOSE: &str = "</pre>";

/// What stands for what in escaped text. The ampersand is last, so that `&amp;lt;` becomes `&lt;`.
/// A browser that saves a page writes the last but one.
const ESCAPES: [(&str, &str); 5] = [
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&quot;", "\""),
    ("&nbsp;", "\u{a0}"),
    ("&amp;", "&"),
];

/// `plan.toml` as text for readers, and for [`plan_in`].
pub(crate) fn plan(plan: &Plan) -> Markup {
    html! { pre #plan-toml { (plan.to_toml()) } }
}

const VERDICT: &str = r#"<data id="verdict" value=""#;

const SHOWN: &str = r#"<data id="shown" value=""#;

/// The verdict and the guarantees broken, by name, for [`verdict_in`], and what was found, for [`shown_in`].
pub(crate) fn verdict(judgement: &Judgement) -> Markup {
    let names = judgement.broken().map(Guarantee::name);
    let words: Vec<_> = std::iter::once(judgement.verdict.name())
        .chain(names)
        .collect();
    let shown = serde_json::to_string(&Failure::of(judgement)).unwrap_or_default();
    html! {
        data #verdict value=(words.join(",")) {}
        data #shown value=(shown) {}
    }
}

/// What the run of a `report.html` showed; nothing where the page is older than that.
pub fn shown_in(html: &str) -> Vec<Failure> {
    let value = html
        .split_once(SHOWN)
        .and_then(|(_, rest)| rest.split_once('"'));
    let shown = value.and_then(|(escaped, _)| serde_json::from_str(&plain(escaped)).ok());
    shown.unwrap_or_default()
}

/// The verdict of the run of a `report.html`, and the guarantees that it broke.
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
    let verdict = VERDICTS.into_iter().find(|one| one.name() == first)?;
    Some((
        verdict,
        words.filter_map(|word| word.parse().ok()).collect(),
    ))
}

/// The text of `plan.toml` out of a `report.html`; none where the page carries none.
pub fn plan_in(html: &str) -> Option<String> {
    let (_, rest) = html.split_once(OPEN)?;
    let (escaped, _) = rest.split_once(CLOSE)?;
    Some(plain(escaped))
}

fn plain(escaped: &str) -> String {
    let text = escaped.to_owned();
    ESCAPES
        .iter()
        .fold(text, |text, (from, to)| text.replace(from, to))
}
