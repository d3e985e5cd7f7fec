//! `gauntlet model`, as a process.

use std::process::{Command, Output};

fn model(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
    command.arg("model").args(args).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[cfg(not(feature = "models"))]
#[test]
fn build_without_models_names_the_feature_to_enable() {
    let output = model(&["defrag-crash", "--bug"]);
    assert_eq!(output.status.code(), Some(64));
    assert!(text(&output.stderr).contains("--features models"));
}

#[cfg(feature = "models")]
mod with_models {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::net::TcpStream;
    use std::process::{Child, Command, Stdio};
    use std::time::Duration;

    use super::{model, text};

    #[test]
    fn counterexample_is_printed_step_by_step() {
        let output = model(&["defrag-crash", "--bug"]);
        let reported = text(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{reported}");
        let lines = [
            "bounds: at most 2 members, 3 entries, 2 crashes",
            "  shortest counterexample, 8 steps:",
            "     8. m1 applies entry 1 to its store in memory.",
            "    Result: m1 has applied entry 1 twice.",
        ];
        for line in lines {
            assert!(
                reported.lines().any(|found| found == line),
                "{line}\n{reported}"
            );
        }
    }

    #[test]
    fn a_fixed_design_holds_in_all_states() {
        let output = model(&["defrag-crash", "--fixed"]);
        let reported = text(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{reported}");
        assert!(reported.contains("19263 states (the whole state space), at most 21 steps"));
        assert!(!reported.contains("violated:"), "{reported}");
    }

    #[test]
    fn buggy_and_fixed_designs_are_both_checked_by_default() {
        let output = model(&["auth-member-add"]);
        let reported = text(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{reported}");
        for title in ["with #14571", "with #13883", "the fixed design"] {
            assert!(
                reported.lines().any(|line| line.starts_with(title)),
                "{reported}"
            );
        }
        assert!(reported.contains("As expected"), "{reported}");
    }

    #[test]
    fn invalid_arguments_are_rejected_with_a_hint() {
        for (args, hint) in [
            (&["defrag"][..], "defrag-crash, auth-member-add"),
            (&["defrag-crash", "--bug", "14571"], "14685, 13766"),
            (&["defrag-crash", "--explore", "0.0.0.0:0"], "127.0.0.1"),
            (&["defrag-crash", "--explore", "nowhere"], "ADDR"),
            (&["defrag-crash", "--bug", "--fixed"], "--fixed"),
        ] {
            let output = model(args);
            assert_eq!(output.status.code(), Some(64), "{args:?}");
            assert!(text(&output.stderr).contains(hint), "{args:?}: {output:?}");
        }
    }

    struct Explorer(Child);

    impl Drop for Explorer {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    #[test]
    fn explorer_serves_its_page_and_states() {
        let child = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
            .args(["model", "defrag-crash", "--bug", "--explore", "127.0.0.1:0"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut explorer = Explorer(child);
        let lines = BufReader::new(explorer.0.stdout.take().unwrap()).lines();
        let address = lines
            .map_while(Result::ok)
            .find_map(|line| {
                let (_, rest) = line.split_once("http://")?;
                Some(rest.split_once('/')?.0.to_owned())
            })
            .expect("it prints an address");

        let page = get(&address, "/");
        assert!(page.starts_with("HTTP/1.1 200"), "{page}");
        let status = get(&address, "/.status");
        assert!(status.contains("\"unique_state_count\""), "{status}");
        assert!(status.contains("exactly once"), "{status}");
        let states = get(&address, "/.states/0");
        assert!(states.contains("A put of k is committed"), "{states}");
    }

    fn get(address: &str, path: &str) -> String {
        let mut stream = (0..2400)
            .find_map(|_| {
                let stream = TcpStream::connect(address).ok();
                if stream.is_none() {
                    std::thread::sleep(Duration::from_millis(50));
                }
                stream
            })
            .expect("it listens");
        stream
            .set_read_timeout(Some(Duration::from_secs(120)))
            .unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }
}
