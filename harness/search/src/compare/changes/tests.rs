use runner::cluster::HitPhase;

use super::*;

fn hits(addresses: impl IntoIterator<Item = u64>) -> Result<Reached, String> {
    let mut reached = Reached::default();
    for address in addresses {
        reached.add_hit(address, HitPhase::Serving);
    }
    Ok(reached)
}

#[test]
fn functions_are_classified_by_their_names() {
    for (name, standard, initializer) in [
        ("runtime.mallocgc", true, false),
        ("net/http.(*conn).serve", true, false),
        ("slices.Sort[go.shape.*example.org/a.T]", true, false),
        ("type:.eq.example.org/a.T", true, false),
        ("main.main", false, false),
        ("example.org/a.init.0", false, true),
        ("example.org/a.init.func1", false, false),
        ("example.org/a.(*T).init", false, false),
    ] {
        let found = (is_standard(name), is_initializer(name));
        assert_eq!(found, (standard, initializer), "{name}");
    }
}

const PROGRAM: &str = r#"package main
import "os"
func limit(n int) int {
    return n * 1001
}
//go:noinline
func save(path string) error {
    println(limit(len(path)))
    if err := os.WriteFile(path, nil, 0o600); err != nil {
        os.Unsetenv(path)
        return err
    }
    return nil
}
func main() { save(os.Args[0]) }
"#;

fn compile(source: &str) -> Symbols {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("main.go"), source).unwrap();
    let mut go = std::process::Command::new("go");
    go.args(["build", "-trimpath", "-ldflags=-s -w", "main.go"])
        .env("CGO_ENABLED", "0");
    assert!(go.current_dir(&dir).status().unwrap().success());
    Symbols::open(&dir.path().join("main")).unwrap()
}

#[test]
#[ignore = "needs Go"]
fn inlined_edits_and_deleted_error_paths_are_found_although_lines_shift() {
    let edited = format!("\n\n{PROGRAM}")
        .replace("1001", "1003")
        .replace("os.Unsetenv(path)", "");
    let mut changes = Changes::between_binaries([compile(&edited), compile(PROGRAM)], "");
    let lines = |changes: &Changes| {
        Vec::from_iter(
            changes
                .lines()
                .iter()
                .map(|lines| (lines.first, lines.last, lines.removed, lines.reached)),
        )
    };
    assert_eq!(
        lines(&changes),
        [
            (6, 6, false, false),
            (4, 4, true, false),
            (10, 10, true, false)
        ]
    );
    assert!(changes.error_faults().is_empty());

    let (symbols, addresses) = changes.breakpoints(NEW, false).unwrap();
    let entry = symbols.find("main.save").unwrap().entry;
    changes.record("entry", NEW, &hits([entry]));
    changes.record("lines", NEW, &hits(addresses.repeat(3)));
    assert_eq!(
        lines(&changes)[..2],
        [(6, 6, false, true), (4, 4, true, false)]
    );
    assert!(changes.has_reached("entry", "main.save"));
    assert!(changes.reach_score("lines") > changes.reach_score("entry"));
    assert_eq!(changes.line_counts()[0].count, 3);
    assert_eq!(changes.describe_compilers(), None);

    let [fault] = &changes.error_faults()[..] else {
        panic!("{:?}", changes.error_faults())
    };
    assert_eq!(fault.id, "main.save > os.WriteFile");
    let text = format!(
        "{}\n[[step]]\n{}",
        scenarios::find("steady").unwrap().text,
        fault.step
    );
    let scenario = scenarios::Scenario::parse("scenario.toml", &text).unwrap();
    scenarios::plan(&scenario, 1, &Default::default()).unwrap();
}

#[test]
#[ignore = "needs Go"]
fn the_lines_of_a_new_function_count_where_it_is_inlined() {
    let added = "func odd(n int) bool {\n    return n%7 == 3\n}\n";
    let edited = PROGRAM.replace("limit(len(path))", "limit(len(path)), odd(len(path))") + added;
    let mut changes = Changes::between_binaries([compile(&edited), compile(PROGRAM)], "");
    let (symbols, addresses) = changes.breakpoints(NEW, false).unwrap();
    let caller = symbols.find("main.save").unwrap();
    let in_caller = addresses
        .into_iter()
        .filter(|address| (caller.entry..caller.end).contains(address));
    changes.record("lines", NEW, &hits(in_caller));
    let lines: Vec<_> = changes.line_counts().iter().map(|line| line.line).collect();
    assert_eq!(lines, [8, 17]);
}

#[test]
#[ignore = "needs Go"]
fn only_a_change_without_file_io_is_far_from_files() {
    let program = PROGRAM.replace("func limit", "//go:noinline\nfunc limit");
    for (old, new, is_far) in [("1001", "1003", true), ("0o600", "0o644", false)] {
        let edited = program.replace(old, new);
        let changes = Changes::between_binaries([compile(&edited), compile(&program)], "");
        assert_eq!(changes.is_far_from_files, is_far, "{old}");
        assert_eq!(changes.has_same_syncs, is_far, "{old}");
    }
}

#[test]
#[ignore = "needs Go"]
fn only_the_stores_own_edited_functions_have_to_run() {
    let program = r#"package main
type state struct { a, b int }
var global state
//go:noinline
func first(s *state) int { return s.b }
//go:noinline
func second(s *state) int { return s.b + 2 }
//go:noinline
func third(s *state) int { return s.b + 3 }
//go:noinline
func fourth(s *state) int { return s.b + 4 }
//go:noinline
func edited(n int) { println(n) }
func main() { edited(first(&global) + second(&global) + third(&global) + fourth(&global)) }
"#;
    let edited = program
        .replace("a, b int", "a, added, b int")
        .replace("println(n)", "println(n, n*n)");
    for (own_prefix, expected) in [("main.", &["main.edited"][..]), (ETCD_MODULES, &[])] {
        let changes = Changes::between_binaries([compile(&edited), compile(program)], own_prefix);
        let report = changes.report();
        assert!(report.not_reached.contains(&"main.first".to_owned()));
        let names: Vec<_> = report.never_ran.iter().map(|found| &found.name).collect();
        assert_eq!(names, expected);
    }
}
