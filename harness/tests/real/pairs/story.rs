//! Checks that the story of a failing run agrees with itself, in the terminal, `story.json` and the report.

use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use reports::{Proof, Story};
use serde_json::Value;

/// The first thing that is wrong with the story of the run in `dir`, for which gauntlet has printed `printed`.
pub(super) fn find_flaw(dir: &Path, printed: &str) -> Option<String> {
    // A run on a full disk may have no summary.
    let story: Story = serde_json::from_slice(&std::fs::read(dir.join("story.json")).ok()?).ok()?;
    if story.guarantees.violated.is_empty() {
        return None;
    }
    let page = std::fs::read_to_string(dir.join("report.html")).ok()?;
    let figure = figure_of(&page)?;
    late_cause(&story)
        .or_else(|| other_member(&story))
        .or_else(|| other_headline(&story, printed))
        .or_else(|| other_picture(&story, &figure))
        .or_else(|| revision_while_down(&figure))
}

/// The proofs that are about the headline's anomaly.
fn proofs(story: &Story) -> impl Iterator<Item = &Proof> {
    let guarantees = &story.guarantees;
    let counterexample = guarantees
        .counterexample
        .iter()
        .filter(|_| !guarantees.is_counterexample_second);
    story.proof.iter().chain(counterexample)
}

fn late_cause(story: &Story) -> Option<String> {
    let trigger = story.guarantees.trigger.as_ref()?;
    let mut wrong = proofs(story)
        .flat_map(|proof| &proof.requests)
        .filter(|request| request.odd);
    let earlier = wrong.find(|request| request.until.is_some_and(|until| until < trigger.at))?;
    Some(format!("{trigger:?} follows {earlier:?}"))
}

fn other_member(story: &Story) -> Option<String> {
    let wrong = proofs(story)
        .flat_map(|proof| &proof.requests)
        .filter(|request| request.odd);
    let mut named = wrong.map(|request| &request.member).chain(
        story
            .guarantees
            .trigger
            .iter()
            .map(|trigger| &trigger.member),
    );
    let other = named.find(|member| !story.odd.is_empty() && !story.odd.contains(member))?;
    Some(format!("{other} is named, but {:?} is faulty", story.odd))
}

fn other_headline(story: &Story, printed: &str) -> Option<String> {
    // The terminal wraps a headline, and may shorten its end.
    let start: Vec<_> = story.sentence.split_whitespace().take(8).collect();
    let words: Vec<_> = printed.split_whitespace().collect();
    let is_printed = words.windows(start.len()).any(|window| window == start);
    (!is_printed).then(|| format!("the terminal lacks {:?}", story.sentence))
}

fn other_picture(story: &Story, figure: &Value) -> Option<String> {
    let events = figure["overview"]["events"].as_array()?;
    let violation = events.iter().find(|event| event["kind"] == "violation")?;
    let is_wrong = violation["caption"].as_str()?.ends_with("is wrong");
    let member = violation["member"].as_str()?;
    let is_other = is_wrong
        && story.proof.is_some()
        && !story.odd.is_empty()
        && !story.odd.iter().any(|odd| odd == member);
    is_other.then(|| format!("the picture blames {member}, but {:?} is faulty", story.odd))
}

fn figure_of(page: &str) -> Option<Value> {
    let (_, rest) = page.split_once(r#"<script id="run-data" type="application/gzip">"#)?;
    let packed = base64::engine::general_purpose::STANDARD
        .decode(rest.split_once('<')?.0)
        .unwrap();
    let mut json = String::new();
    flate2::read::GzDecoder::new(&packed[..])
        .read_to_string(&mut json)
        .unwrap();
    Some(serde_json::from_str(&json).unwrap())
}

fn revision_while_down(figure: &Value) -> Option<String> {
    let number = |value: &Value| value.as_u64().unwrap();
    for curve in figure["curves"].as_array().unwrap() {
        let deltas = curve["at"].as_array().unwrap();
        let first = number(&deltas[0]);
        let last: u64 = deltas.iter().map(number).sum();
        let outages = figure["away"].as_array().unwrap().iter();
        let mut down = outages
            .filter(|outage| outage["why"] == "down" && outage["members"][0] == curve["member"]);
        if let Some(outage) =
            down.find(|outage| first < number(&outage["until"]) && number(&outage["from"]) < last)
        {
            return Some(format!("a curve from {first} to {last} overlaps {outage}"));
        }
    }
    None
}
