//! Masks passwords in a command line before it is stored or printed.

pub(crate) const MASK: &str = "***";

/// What the next argument is, judging by the previous ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Anything,
    Secret,
    /// `NAME` or `NAME:PASSWORD`.
    User,
    /// The verb after `etcdctl user`.
    UserVerb,
}

/// Masks the `known` passwords, and the values of options, variables and URLs that usually hold one. Arguments that are
/// shell scripts are searched too.
pub(crate) fn mask(words: &[String], known: &[String]) -> Vec<String> {
    let mut expected = Expected::Anything;
    let mut follows_shell_option = false;
    let mask_word = |word: &String| {
        let word = known
            .iter()
            .fold(word.clone(), |word, password| mask_known(&word, password));
        let tokens = split_script(&word);
        let is_shell_option = ["-c", "-ec", "-lc", "-xc", "-euc"].contains(&word.as_str());
        let is_script = std::mem::replace(&mut follows_shell_option, is_shell_option);
        let is_option = !is_script && (word.starts_with('-') || is_secret_assignment(&word));
        if tokens.len() > 1 && !is_option && !matches!(expected, Expected::Secret | Expected::User)
        {
            return tokens
                .iter()
                .map(|token| mask_token(token, &mut expected))
                .collect();
        }
        mask_token(&word, &mut expected)
    };
    words.iter().map(mask_word).collect()
}

/// Masks each occurrence that is not part of a longer word.
fn mask_known(text: &str, password: &str) -> String {
    let (mut masked, mut copied) = (String::new(), 0);
    for (start, _) in text
        .match_indices(password)
        .filter(|_| !password.is_empty())
    {
        let (before, after) = (&text[..start], &text[start + password.len()..]);
        // A short option may be followed directly by its value, as in `-pSECRET`.
        let follows_option = before.len() == 2 && before.starts_with('-');
        if (follows_option || !before.ends_with(char::is_alphanumeric))
            && !after.starts_with(char::is_alphanumeric)
        {
            masked += &text[copied..start];
            masked += MASK;
            copied = start + password.len();
        }
    }
    masked + &text[copied..]
}

/// Splits a script into words and the separators between them, keeping quoted text together.
fn split_script(script: &str) -> Vec<&str> {
    let (mut tokens, mut start, mut quote) = (Vec::new(), 0, None);
    for (index, character) in script.char_indices() {
        match quote {
            Some(open) if character == open => quote = None,
            None if matches!(character, '\'' | '"') => quote = Some(character),
            None if is_separator(character) => {
                tokens.extend([&script[start..index], &script[index..=index]]);
                start = index + 1;
            }
            _ => {}
        }
    }
    tokens.push(&script[start..]);
    tokens.retain(|token| !token.is_empty());
    tokens
}

fn is_separator(character: char) -> bool {
    character.is_ascii_whitespace() || character == ';'
}

fn mask_token(token: &str, expected: &mut Expected) -> String {
    if token.chars().all(is_separator) {
        return token.to_owned();
    }
    let previous = std::mem::replace(expected, Expected::Anything);
    match (previous, token.split_once('=')) {
        (Expected::Secret, _) if !token.starts_with("--") => return MASK.to_owned(),
        (Expected::User, _) if !token.starts_with('-') => return mask_user(token),
        (_, Some((name, _))) if is_secret_assignment(token) => return format!("{name}={MASK}"),
        (_, Some((name, value))) if names_user(name) => {
            return format!("{name}={}", mask_user(value));
        }
        (_, Some(_)) => {}
        _ if token.starts_with('-') && names_secret(token) => *expected = Expected::Secret,
        _ if token.starts_with('-') && names_user(token) => *expected = Expected::User,
        (Expected::UserVerb, _) if token == "add" => *expected = Expected::User,
        _ if token == "user" => *expected = Expected::UserVerb,
        _ => {}
    }
    Vec::from_iter(token.split(',').map(mask_url)).join(",")
}

fn is_secret_assignment(token: &str) -> bool {
    let name = token.split_once('=').map(|(name, _)| name);
    name.is_some_and(|name| !name.contains(is_separator) && names_secret(name))
}

fn names_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let last_part = name.rsplit(['-', '_', '.']).next().unwrap_or_default();
    let endings = ["password", "passwd", "secret", "token"];
    ["pass", "pw", "pwd"].contains(&last_part)
        || endings.iter().any(|ending| name.ends_with(ending))
}

fn names_user(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "-u"
        || ["user", "auth", "credentials"]
            .iter()
            .any(|ending| name.ends_with(ending))
}

/// Masks the password in `NAME:PASSWORD`.
fn mask_user(value: &str) -> String {
    match value.split_once(':') {
        Some((name, _)) => format!("{}:{MASK}", name.trim_start_matches(['\'', '"'])),
        None => value.to_owned(),
    }
}

/// Masks the password in `SCHEME://NAME:PASSWORD@HOST`.
fn mask_url(text: &str) -> String {
    let masked = text.split_once("://").and_then(|(scheme, rest)| {
        let (user, host) = rest.rsplit_once('@')?;
        Some(format!("{scheme}://{}@{host}", mask_user(user)))
    });
    masked.unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(line: &str, known: &[&str]) -> String {
        let words: Vec<_> = line.split('|').map(str::to_owned).collect();
        let known: Vec<_> = known.iter().map(ToString::to_string).collect();
        mask(&words, &known).join("|")
    }

    #[test]
    fn usual_places_of_passwords_are_masked() {
        for (line, expected) in [
            (
                "etcdctl|--user|ann:k9 x|get|a",
                "etcdctl|--user|ann:***|get|a",
            ),
            (
                "etcdctl|--user=ann:k9|--password=k 9",
                "etcdctl|--user=ann:***|--password=***",
            ),
            ("app|-etcd.password|k9|-v", "app|-etcd.password|***|-v"),
            (
                "env|DB_PASS=k 9|ETCDCTL_USER=ann:k9|app",
                "env|DB_PASS=***|ETCDCTL_USER=ann:***|app",
            ),
            (
                "app|http://ann:k9@a:1,http://bo:k8@b:2",
                "app|http://ann:***@a:1,http://bo:***@b:2",
            ),
            (
                "sh|-c|etcdctl user add ann:k9; app --password 'k 9' -v",
                "sh|-c|etcdctl user add ann:***; app --password *** -v",
            ),
            ("sh|-c|API_TOKEN=k9 app -v", "sh|-c|API_TOKEN=*** app -v"),
        ] {
            assert_eq!(masked(line, &[]), expected);
        }
    }

    #[test]
    fn passwords_that_clients_sent_are_masked_anywhere() {
        assert_eq!(
            masked("app|ann|k9|-pk9|k99", &["k9", ""]),
            "app|ann|***|-p***|k99"
        );
    }

    #[test]
    fn other_arguments_are_kept() {
        for line in [
            "go|test|-run|TestToken|--bypass|x|--token-ttl=5|./...",
            "etcdctl|--user|ann|put|a:b|http://host:2379/é",
            "sh|-c|for n in 1 2; do echo \"a  b\"; done",
        ] {
            assert_eq!(masked(line, &[]), line);
        }
    }
}
