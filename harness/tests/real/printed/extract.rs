//! Finds the commands in a log, a page or a JUnit file, whatever its layout and labels are.

/// The text that a reader sees in HTML or XML. Every element but `span` starts a line.
pub(crate) fn without_markup(markup: &str) -> String {
    let mut text = String::new();
    let mut rest = markup;
    while let Some((before, tag_and_rest)) = rest.split_once('<') {
        text.push_str(before);
        let name = tag_and_rest.split([' ', '>']).next().unwrap();
        let end = match name {
            "script" => "</script>",
            "style" => "</style>",
            _ => ">",
        };
        if !matches!(name, "span" | "/span" | "wbr") {
            text.push('\n');
        }
        rest = tag_and_rest.split_once(end).unwrap().1;
    }
    text.replace("&lt;", "<")
        .replace("&gt;", ">")
        .replace("&quot;", "\"")
        .replace("&amp;", "&")
}

/// Each `gauntlet` that is followed by a subcommand and an argument, up to the end of its line or inline code. A command
/// keeps its continuation lines, as if it was pasted.
pub(crate) fn commands(text: &str, is_subcommand: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (start, _) in text.match_indices("gauntlet ") {
        let rest = &text[start..];
        let mut ends = rest.match_indices(['\n', '`']).map(|(index, _)| index);
        let end = ends.find(|end| !rest[..*end].ends_with(" \\"));
        let command = rest[..end.unwrap_or(rest.len())].trim_end();
        let words: Vec<_> = command.split_whitespace().collect();
        if words.len() > 2 && !text[..start].ends_with('/') && is_subcommand(words[1]) {
            found.push(command.to_owned());
        }
    }
    found
}

/// The shell blocks of a Markdown page that are not gauntlet commands.
pub(super) fn scripts(page: &str) -> Vec<String> {
    let blocks = page
        .split("\n```")
        .filter_map(|block| block.strip_prefix("sh\n"));
    blocks
        .filter(|block| !block.starts_with("gauntlet "))
        .map(str::to_owned)
        .collect()
}
