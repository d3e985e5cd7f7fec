//! Checks that links in and into the documentation resolve, that its scenario files are valid, and that it agrees with
//! the known-bug list.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use scenarios::bugs;
use semver::Version;

fn root() -> PathBuf {
    fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap()
}

/// The files with this extension below `dir`, without hidden directories and the outputs of builds and runs.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        let is_output =
            ["target", "runs", "hunt", "book"].contains(&&*name) && !path.join("mod.rs").exists();
        if path.is_dir() && !name.starts_with('.') && !is_output {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|end| end == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The lines outside code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The anchors of a page's headings, as GitHub and mdBook make them.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let mut heading = line.trim_start_matches('#').trim().to_owned();
        for link in links(line) {
            heading = heading.replace(&format!("]({link})"), "");
        }
        heading.retain(|c| c.is_alphanumeric() || " -_".contains(c));
        let base = heading.to_lowercase().replace(' ', "-");
        let (mut anchor, mut repeats) = (base.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
    anchors
}

/// The targets of a line's links, images and link definitions.
fn links(line: &str) -> Vec<&str> {
    let inline = ["](", " src=\"", " href=\""]
        .into_iter()
        .flat_map(|start| line.split(start).skip(1));
    let definition = line
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']')?.1.strip_prefix(": "));
    let targets = inline.chain(definition);
    Vec::from_iter(targets.filter_map(|rest| rest.split([')', ' ', '"']).next()))
}

/// Why a link from `page` does not resolve, if it does not.
fn link_error(page: &Path, link: &str) -> Option<&'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        file => page.parent().unwrap().join(file),
    };
    if !target.exists() {
        return Some("no such file");
    }
    let text = || fs::read_to_string(&target).unwrap_or_default();
    (!anchor.is_empty() && !anchors(&text()).contains(anchor)).then_some("no such heading")
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap().display().to_string()
}

#[test]
fn anchors_ignore_code_and_number_repeated_headings() {
    let page = "# `[[step]]`\n```sh\n# comment\n```\n## See [it](a.md)\n## Step\n";
    assert_eq!(Vec::from_iter(anchors(page)), ["see-it", "step", "step-1"]);
}

#[test]
fn relative_links_resolve_to_files_and_headings() {
    let (mut followed, mut broken) = (0, Vec::new());
    for page in files(&root(), "md") {
        let text = fs::read_to_string(&page).unwrap();
        for (number, line) in prose(&text) {
            for link in links(line) {
                if link.contains("://") || link.is_empty() {
                    continue;
                }
                followed += 1;
                if let Some(error) = link_error(&page, link) {
                    broken.push(format!("{}:{number}: {link}: {error}", relative(&page)));
                }
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    assert!(followed > 60, "{followed}");
}

#[test]
fn pages_that_the_sources_name_exist() {
    let (readme, mut followed, mut broken) = (root().join("README.md"), 0, Vec::new());
    for source in files(&root(), "rs") {
        let text = fs::read_to_string(&source).unwrap();
        for (number, line) in (1..).zip(text.lines()) {
            for (start, _) in line.match_indices("docs/") {
                let mut words =
                    line[start..].split(|c: char| !c.is_alphanumeric() && !"/.-_#".contains(c));
                let link = words.next().unwrap().trim_end_matches('.');
                if !link.contains(".md") {
                    continue;
                }
                followed += 1;
                if let Some(error) = link_error(&readme, link) {
                    broken.push(format!("{}:{number}: {link}: {error}", relative(&source)));
                }
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    assert!(followed > 20, "{followed}");
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let docs = root().join("docs");
    let summary = docs.join("SUMMARY.md");
    let text = fs::read_to_string(&summary).unwrap();
    let listed = Vec::from_iter(text.lines().flat_map(links).map(|link| docs.join(link)));
    let mut missing = files(&docs, "md");
    missing.retain(|page| *page != summary && !listed.contains(page));
    assert!(missing.is_empty(), "SUMMARY.md lacks {missing:#?}");
}

#[test]
fn documented_scenario_files_can_be_planned() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/kubernetes/paused.toml");
    let mut texts = vec![fs::read_to_string(&file).unwrap()];
    for page in ["scenarios", "steps", "faults", "recipes"] {
        let text = fs::read_to_string(root().join(format!("docs/{page}.md"))).unwrap();
        let blocks = text
            .split("```")
            .filter_map(|block| block.strip_prefix("toml\n"));
        texts.extend(
            blocks
                .filter(|block| block.starts_with("name = "))
                .map(str::to_owned),
        );
    }
    assert!(texts.len() > 20, "{}", texts.len());
    for text in texts {
        let scenario = scenarios::Scenario::parse("example.toml", &text).expect(&text);
        scenarios::plan(&scenario, 1, &scenarios::Overrides::default()).expect(&text);
    }
}

/// The cells of each row of a page's tables.
fn table_rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines()
        .filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"))
        .map(|row| row.split(" | ").collect())
}

fn versions_in(text: &str) -> impl Iterator<Item = Version> {
    text.split([' ', ',', ';'])
        .filter_map(|word| word.parse().ok())
}

#[test]
fn findings_name_the_releases_of_the_known_bug_list() {
    let dir = root().join("docs/findings");
    let index = fs::read_to_string(dir.join("README.md")).unwrap();
    let mut compared = 0;
    for row in table_rows(&index).filter(|row| row[1].starts_with('`')) {
        let id = row[1].trim_matches('`');
        let releases = bugs::find(id).expect(id).releases.to_string();
        assert_eq!(row[2], releases, "{id}");
        for page in links(row[0]) {
            let text = fs::read_to_string(dir.join(page)).unwrap();
            let affected = format!("**Affected:** {releases}");
            let ends_with = |punctuation| text.contains(&format!("{affected}{punctuation}"));
            assert!(ends_with('.') || ends_with(','), "{page} lacks {affected}");
        }
        compared += 1;
    }
    assert!(compared > 20, "{compared}");
}

#[test]
fn the_ledger_has_the_releases_of_the_known_bug_list() {
    let ledger = fs::read_to_string(root().join("docs/LEDGER.md")).unwrap();
    let rows: Vec<_> = table_rows(&ledger)
        .filter(|row| row[0].starts_with("[#"))
        .collect();
    assert_eq!(rows.len(), 15);
    let mut errors = Vec::new();
    for row in rows {
        let (id, _) = row[0].trim_start_matches("[#").split_once(']').unwrap();
        let bug = bugs::find(id).expect(id);
        for (cell, is_affected) in [(row[2], true), (row[3], false)] {
            for version in versions_in(cell) {
                if bug.releases.affects(&version) != is_affected {
                    errors.push(format!("{bug}: {version} is in the wrong column"));
                }
            }
        }
    }
    assert!(errors.is_empty(), "LEDGER.md:\n{}", errors.join("\n"));
}
