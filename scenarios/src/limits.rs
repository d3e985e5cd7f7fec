//! Reads the `[[limit]]` tables of a scenario file.

use checker::measure::limits::{Bound, Limit, MemberSelector};
use toml::de::DeValue;

use crate::check::all_members;
use crate::error::describe_typographic;
use crate::field::Field;
use crate::fields::Fields;
use crate::names::suggest;
use crate::plan::Plan;
use crate::steps::{ACTIONS, about};

/// Reads the limits, and checks them against the rest of the plan.
pub(crate) fn read<'t>(f: &mut Fields<'t, '_>, field: &Field<'t>, plan: &Plan) -> Vec<Limit> {
    let tables = field.tables("limit", "limit ").into_iter();
    let limits = tables.map(|table| read_limit(&mut f.of(table, ""), plan));
    limits.collect()
}

fn read_limit(f: &mut Fields<'_, '_>, plan: &Plan) -> Limit {
    let problems_before = f.table.source.problems.borrow().len();
    let limit = Limit {
        measure: f.take("measure").and_then(|field| measurement(&field)),
        log: f.take("log").and_then(|field| log_text(&field)),
        min: f.take("min").and_then(|field| bound(&field)),
        max: f.take("max").and_then(|field| bound(&field)),
        during: f.take("during").and_then(|field| action(&field, plan)),
        member: f.take("member").and_then(|field| member(&field, plan)),
        releases: f.take("releases").and_then(|field| releases(&field)),
        why: f.optional("why"),
    };
    f.finish();
    // An invalid field is missing from the limit, which would cause further, misleading problems.
    if f.table.source.problems.borrow().len() > problems_before {
        return limit;
    }
    for (name, message) in limit.problems() {
        match f.take(name) {
            Some(field) => field.problem(message),
            None => f.problem(message),
        }
    }
    if limit.is_contradictory(plan.cluster.election_ms) {
        f.problem(r#""min" is greater than "max""#);
    }
    limit
}

/// Rejects characters that look like ASCII, since `max = 0` would then pass whatever is logged. An escape sequence shows
/// that such a character is intended.
fn log_text(field: &Field<'_>) -> Option<String> {
    let text = field.string()?;
    let typed = field.source.text.get(field.place()).unwrap_or_default();
    if let Some(advice) = typed.chars().find_map(describe_typographic) {
        field.problem(format!("{advice}, or its \\u escape if the store logs it"));
    }
    Some(text)
}

fn measurement(field: &Field<'_>) -> Option<String> {
    let name = field.string()?;
    if checker::measure::describe(&name).is_none() {
        let names = checker::measure::names();
        let hint = suggest(&name, names.iter().map(String::as_str));
        field.problem(format!("unknown measurement {name:?}{hint}"));
    }
    Some(name)
}

fn bound(field: &Field<'_>) -> Option<Bound> {
    let text = match field.value.get_ref() {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(integer) if integer.radix() == 10 => integer.as_str().to_owned(),
        DeValue::Float(float) => float.as_str().to_owned(),
        _ => return field.wrong_type("a decimal number, or a string with a number and a unit"),
    };
    let parsed = text.parse::<Bound>();
    parsed.map_err(|message| field.problem(message)).ok()
}

fn action(field: &Field<'_>, plan: &Plan) -> Option<String> {
    let name = field.string()?;
    let mut steps = plan.steps.iter();
    let is_planned = steps.any(|step| step.action.name() == name);
    if about(&name).is_none() {
        let hint = suggest(&name, ACTIONS.iter().map(|action| action.name));
        field.problem(format!("unknown action {name:?}{hint}"));
    } else if checker::measure::is_wait(&name) {
        field
            .problem("a wait belongs to the window of the step before it; name that step's action");
    } else if !is_planned {
        field.problem(format!("the scenario has no {name:?} step"));
    }
    Some(name)
}

fn member(field: &Field<'_>, plan: &Plan) -> Option<MemberSelector> {
    let (name, members) = (field.string()?, all_members(plan));
    Some(match name.as_str() {
        "each" => MemberSelector::Each,
        "target" => MemberSelector::Target,
        "others" => {
            if members.len() == 1 {
                field.problem("a cluster of one member has no others");
            }
            MemberSelector::Others
        }
        _ => {
            if !members.contains(name.as_str()) {
                let known = ["each", "target", "others"].into_iter().chain(members);
                field.problem(format!("unknown member {name:?}{}", suggest(&name, known)));
            }
            MemberSelector::Named(name)
        }
    })
}

fn releases(field: &Field<'_>) -> Option<semver::VersionReq> {
    // A bare "3.6" means that branch, as it does in `etcd@3.6`. Cargo's syntax would include later branches.
    let exact = |part: &str| {
        let is_bare = part.starts_with(|char: char| char.is_ascii_digit());
        format!("{}{part}", if is_bare { "=" } else { "" })
    };
    let text = field.string()?;
    let parts = Vec::from_iter(text.split(',').map(str::trim).map(exact));
    let parsed = parts.join(", ").parse::<semver::VersionReq>();
    let report = |error| field.problem(format!(r#"{error}; write a range such as ">=3.5, <3.7""#));
    let range = parsed.map_err(report).ok()?;
    // If any release matches, so does 3.0.0, a version that the range names, or the one just above such a version.
    let candidates = range.comparators.iter().flat_map(|bound| {
        let (minor, patch) = (bound.minor.unwrap_or(0), bound.patch.unwrap_or(0));
        [
            (bound.major, minor, patch),
            (bound.major, minor, patch.saturating_add(1)),
            (bound.major, minor.saturating_add(1), 0),
            (bound.major.saturating_add(1), 0, 0),
        ]
    });
    let can_match = candidates
        .chain([(3, 0, 0)])
        .any(|(major, minor, patch)| range.matches(&semver::Version::new(major, minor, patch)));
    if !can_match {
        field.problem("no release is in this range; all of its conditions must hold");
    }
    Some(range)
}

/// Validates a plan's `[[limit]]` entries, and returns one message for each error.
pub(crate) fn flaws(plan: &Plan) -> Vec<String> {
    let limits = plan.limits.iter().zip(1..);
    let flaws = limits.flat_map(|(limit, number): (_, usize)| {
        let problems = limit.problems().into_iter();
        problems.map(move |(field, message)| format!("limit {number}: {field}: {message}"))
    });
    flaws.collect()
}

#[cfg(test)]
mod tests {
    use crate::plan::Plan;
    use crate::{Overrides, Scenario};

    fn parse(limit: &str) -> Result<Scenario, crate::Error> {
        let head = "name = \"own\"\ntitle = \"Own\"\n[[step]]\ndo = \"pause\"\ntarget = \"leader\"";
        Scenario::parse("own.toml", &format!("{head}\n[[limit]]\n{limit}\n"))
    }

    #[test]
    fn limits_survive_the_plan_file() {
        let limits = r#"
            measure = "write_pause"
            max = "2.5 election timeouts"
            during = "pause"
            member = "others"
            releases = ">=3.5"
            [[limit]]
            log = "say \"no\""
            min = 1
            member = "m2"
            [[limit]]
            measure = "goroutines_growth"
            max = -1.5
        "#;
        let plan = crate::plan(&parse(limits).unwrap(), 1, &Overrides::default()).unwrap();
        assert_eq!(plan.limits.len(), 3);
        let text = plan.to_toml();
        assert!(text.contains(r#"max = "2.5 election timeouts""#), "{text}");
        assert_eq!(Plan::from_toml("plan.toml", &text).unwrap(), plan);
        let edited = text.replace("goroutines_growth", "threads");
        let error = Plan::from_toml("plan.toml", &edited).unwrap_err();
        assert!(error.to_string().contains("limit 3"), "{error}");
    }

    #[test]
    fn a_bare_version_means_that_branch() {
        let scenario = parse("log = \"x\"\nmax = 0\nreleases = \"3.5\"").unwrap();
        let plan = crate::plan(&scenario, 1, &Overrides::default()).unwrap();
        let applies = |version: &str| plan.limits[0].applies_to(&[version.parse().unwrap()]);
        assert!(applies("3.5.21") && !applies("3.6.0"));
    }

    #[test]
    fn a_wrong_limit_is_reported_once_with_its_line() {
        for (limit, line, expected) in [
            (
                "measure = \"write_puase\"\nmax = 1",
                7,
                "did you mean \"write_pause\"",
            ),
            ("measure = \"write_pause\"\nmax = 2", 8, "needs a time"),
            (
                "measure = \"write_pause\"\nmax = \"-1 s\"",
                8,
                "needs a time",
            ),
            (
                "measure = \"write_pause\"\nmax = \"1M\"",
                8,
                "allowed units",
            ),
            ("measure = \"watchers\"\nmax = \"2 s\"", 8, "needs a number"),
            ("measure = \"memory\"\nmax = \"2 MB\"", 8, "allowed units"),
            ("measure = \"error_ratio\"\nmax = 5", 8, "from 0 to 1"),
            ("measure = \"watchers\"\nmax = nan", 8, "is not a number"),
            ("measure = \"watchers\"", 6, "set \"max\""),
            (
                "measure = \"watchers\"\nmin = 2\nmax = 1",
                6,
                "greater than",
            ),
            ("max = 1", 6, "exactly one of"),
            ("log = \"\"\nmax = 0", 7, "part of one line"),
            (
                "log = \"x\"\nmax = 0\nduring = \"pause\"",
                9,
                "not measured per step",
            ),
            ("log = \"x\"\nmax = 0\nmember = \"m4\"", 9, "unknown member"),
            ("log = \"slow\u{a0}disk\"\nmax = 0", 7, "a no-break space"),
            ("log = \"can’t\"\nmax = 0", 7, "a typographic quote"),
            ("log = \"a.*b\"\nmax = 0", 7, "plain text"),
            ("measure = \"metric:up{a=1}\"\nmax = 0", 7, "labels"),
            (
                "log = \"x\"\nmax = 0\nreleases = \">3.5, <3.6\"",
                9,
                "no release",
            ),
            (
                "log = \"x\"\nmax = 0\nreleases = \"new\"",
                9,
                "a range such as",
            ),
            (
                "measure = \"step_time\"\nmax = \"1 s\"",
                7,
                "name an action",
            ),
            (
                "measure = \"elections\"\nmax = 0\nduring = \"kill\"",
                9,
                "no \"kill\" step",
            ),
            (
                "measure = \"elections\"\nmax = 0\nmember = \"m1\"",
                9,
                "not measured per member",
            ),
            (
                "measure = \"forced_exits\"\nmax = 0\nmember = \"target\"",
                9,
                "in \"during\"",
            ),
        ] {
            let error = parse(limit).unwrap_err().to_string();
            let is_placed = error.contains(&format!("own.toml:{line}:"));
            assert!(is_placed && error.contains(expected), "{limit}: {error}");
            assert_eq!(error.matches("own.toml:").count(), 1, "{error}");
        }
    }
}
