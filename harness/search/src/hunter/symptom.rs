//! The form in which `find.json` stores a [`Failure`].
//!
//! It has only a part of the failure. A hunt resumes from its files, so it compares only that part: see [`stored_part`].

use std::collections::BTreeSet;

use checker::known::Failure;
use checker::verdict::Guarantee;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Symptom {
    /// The name of the violated guarantee.
    by: String,
    /// The request with the wrong response.
    call: String,
    /// The kind of finding, followed by the wrong field if there is one.
    what: String,
    says: String,
    site: String,
}

impl From<&Failure> for Symptom {
    fn from(failure: &Failure) -> Self {
        Self {
            by: failure.guarantee.map_or("", Guarantee::name).to_owned(),
            call: failure.request().to_owned(),
            what: failure.kind_with_field(),
            says: failure.says.clone(),
            site: failure.site.clone(),
        }
    }
}

impl From<Symptom> for Failure {
    fn from(symptom: Symptom) -> Self {
        Self {
            guarantee: symptom.by.parse().ok(),
            kind: [symptom.what, symptom.call, String::new()],
            says: symptom.says,
            site: symptom.site,
            ..Self::default()
        }
    }
}

/// The failure as a hunt stores it and reads it back. Its phase and exit are a part of its kind.
pub(crate) fn stored_part(failure: &Failure) -> Failure {
    Failure::from(Symptom {
        what: failure.detailed_kind(),
        ..failure.into()
    })
}

/// Like [`stored_part`], without the failure's phase and exit.
pub(crate) fn without_details(failure: &Failure) -> Failure {
    Symptom::from(failure).into()
}

pub(super) fn serialize<S: Serializer>(
    failure: &Failure,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    Symptom::from(failure).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Failure, D::Error> {
    Symptom::deserialize(deserializer).map(Failure::from)
}

pub(super) fn serialize_set<S: Serializer>(
    failures: &BTreeSet<Failure>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let symptoms: BTreeSet<_> = failures.iter().map(Symptom::from).collect();
    symptoms.serialize(serializer)
}

pub(super) fn deserialize_set<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeSet<Failure>, D::Error> {
    let symptoms = Vec::<Symptom>::deserialize(deserializer)?;
    Ok(symptoms.into_iter().map(Failure::from).collect())
}

#[cfg(test)]
mod tests {
    use checker::verdict::FailurePhase;
    use serde_json::json;

    use super::*;
    use crate::hunter::find::HuntFinding;

    #[test]
    fn a_finding_keeps_its_released_form_and_is_read_back_equal() {
        let mut failure = Failure {
            guarantee: Some(Guarantee::Durable),
            kind: ["content", "KV/Range", "lease"].map(str::to_owned),
            role: "leader".into(),
            ..Failure::default()
        };
        failure.circumstances.phase = Some(FailurePhase::Startup);
        let finding = HuntFinding {
            failure: stored_part(&failure),
            also: [without_details(&failure)].into(),
            ..HuntFinding::default()
        };
        let stored = serde_json::to_value(&finding).unwrap();
        let symptom = |what: &str| json!({"by": "durable", "call": "KV/Range", "what": what, "says": "", "site": ""});
        assert_eq!(stored["sign"], symptom("content lease (at startup)"));
        assert_eq!(stored["also"], json!([symptom("content lease")]));
        assert_eq!(
            serde_json::from_value::<HuntFinding>(stored).unwrap(),
            finding
        );
    }
}
