//! Looks up names in fixed lists, and suggests the nearest for an unknown one.

/// The end of an error message about an unknown name: the closest known names, then all of them.
pub fn suggest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<_> = known.into_iter().collect();
    let all = known.join(", ");
    match nearest(name, &known) {
        hint if hint.is_empty() => format!("; allowed: {all}"),
        hint => format!("{hint} Allowed: {all}"),
    }
}

/// A suggestion to append to an error message, such as `; did you mean "a" or "b"?`. Empty if no known name is close.
pub fn nearest(name: &str, known: &[&str]) -> String {
    let mut scored: Vec<_> = known
        .iter()
        .map(|k| (strsim::jaro_winkler(&name.to_lowercase(), k), *k))
        .filter(|(score, k)| *score > 0.85 || strsim::osa_distance(name, k) <= 2.min(k.len() / 2))
        .collect();
    scored.sort_by(|a, b| b.0.total_cmp(&a.0));
    did_you_mean(scored.iter().take(2).map(|(_, name)| *name))
}

pub(crate) fn did_you_mean<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(names.map(|name| format!("{name:?}")));
    if names.is_empty() {
        String::new()
    } else {
        format!("; did you mean {}?", names.join(" or "))
    }
}

/// The known name that `name` is probably a typo of. A known name with a suffix, such as `steady-2`, is not a typo.
pub(crate) fn meant<'k>(name: &str, known: &[&'k str]) -> Option<&'k str> {
    let own = |known: &&str| {
        let more = name.strip_prefix(*known);
        more.is_some_and(|more| !more.starts_with(|c: char| c.is_ascii_alphabetic()))
    };
    if known.iter().any(own) {
        return None;
    }
    let near = known
        .iter()
        .map(|known| (strsim::osa_distance(name, known), *known));
    let near = near.filter(|(distance, known)| *distance <= 2.min(known.len() / 4));
    near.min().map(|(_, known)| known)
}

/// Whether a name has the form reserved for members: `m1`, `m2`, …
pub(crate) fn is_member_name(name: &str) -> bool {
    name.strip_prefix('m')
        .is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_is_distinguished_from_a_custom_name() {
        let known = ["steady", "power-loss", "power-cycle"];
        assert_eq!(meant("power-los", &known), Some("power-loss"));
        assert_eq!(meant("stedy", &known), Some("steady"));
        for own in [
            "steady",
            "steady-2",
            "steady2",
            "power",
            "my-steady",
            "reads",
        ] {
            assert_eq!(meant(own, &known), None, "{own}");
        }
    }

    #[test]
    fn near_names_are_suggested_and_far_ones_are_not() {
        let known = ["defragment", "kill", "restart"];
        assert_eq!(
            nearest("defragg", &known),
            r#"; did you mean "defragment"?"#
        );
        assert_eq!(nearest("KILL", &known), r#"; did you mean "kill"?"#);
        assert_eq!(nearest("zzz", &known), "");
    }
}
