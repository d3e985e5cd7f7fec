//! `gauntlet model`.

use std::net::SocketAddr;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet model defrag-crash                      check the model with each bug, and with none
  gauntlet model defrag-crash --bug                print the shortest trace to the scenario's bug
  gauntlet model defrag-crash --bug 13766          the same for another bug
  gauntlet model auth-member-add --fixed           visit every state of the fixed design
  gauntlet model auth-member-add --bug --explore   walk through the states in a browser

Exit codes: 0 every property holds, 1 a property is violated. With neither --bug nor --fixed: 0 if every bug \
violates a property and the fixed design violates none, otherwise 1.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The model to check: defrag-crash or auth-member-add.
    name: String,
    /// Check the model with the bug of this etcd issue; without a number, with the scenario's own bug.
    #[arg(long, value_name = "ISSUE", num_args = 0..=1, conflicts_with = "fixed")]
    bug: Option<Option<u32>>,
    /// Check the fixed design, without any bug.
    #[arg(long)]
    fixed: bool,
    /// Serve stateright's Explorer on loopback [default: 127.0.0.1:3000]. Without --bug, it shows the fixed design.
    #[arg(long, value_name = "ADDR", num_args = 0..=1)]
    explore: Option<Option<SocketAddr>>,
}

#[cfg(not(feature = "models"))]
pub(super) fn main(args: &Args) -> anyhow::Result<crate::cli::conclusion::Conclusion> {
    let Args { name, .. } = args;
    Err(runner::system::usage::usage(format!(
        "this gauntlet was built without its models, so it cannot check {name}; build it with them: cargo install --path harness --features models"
    )))
}

#[cfg(feature = "models")]
pub(super) use with_models::main;

#[cfg(feature = "models")]
mod with_models {
    use std::net::Ipv4Addr;
    use std::time::Instant;

    use checker::verdict::Exit;
    use runner::system::console::outln;
    use runner::system::usage::usage;
    use scenarios::models::{Bug, Checked, Protocol};

    use super::{Args, SocketAddr};
    use crate::cli::conclusion::{Conclusion, Coverage};

    pub(in crate::cli) fn main(args: &Args) -> anyhow::Result<Conclusion> {
        let protocol = protocol(&args.name)?;
        let bug = args.bug.map(|issue| bug(protocol, issue)).transpose()?;
        outln!("{}: {}", protocol.name(), protocol.title());
        let bounds = protocol.bounds().iter().map(|(what, most)| match most {
            1 => format!("1 {}", what.trim_end_matches('s')),
            most => format!("{most} {what}"),
        });
        let bounds: Vec<_> = bounds.collect();
        outln!("bounds: at most {}", bounds.join(", "));
        if let Some(address) = args.explore {
            let address = address.unwrap_or(SocketAddr::from((Ipv4Addr::LOCALHOST, 3000)));
            let served = protocol.explore(bug, address, |address| {
                outln!("\n{}", title(bug));
                outln!("  Explorer at http://{address}/ until Ctrl-C");
            });
            let cannot = |error| usage(format!("cannot serve the Explorer at {address}: {error}"));
            return served.map(|()| Conclusion::DONE).map_err(cannot);
        }
        let holds = |checked: &Checked| checked.counterexamples.is_empty();
        let (passed, checked) = if args.bug.is_some() || args.fixed {
            let checked = check(protocol, bug);
            (holds(&checked), checked)
        } else {
            let with_bugs = protocol.bugs().iter().map(|bug| check(protocol, Some(bug)));
            let missed = with_bugs.filter(holds).count();
            let fixed = check(protocol, None);
            let as_expected = holds(&fixed) && missed == 0;
            if as_expected {
                outln!(
                    "\nAs expected: every bug violates a property, and the fixed design violates none."
                );
            } else {
                outln!(
                    "\nNot as expected: every bug should violate a property, and the fixed design should violate none."
                );
            }
            (as_expected, fixed)
        };
        let exit = match (passed, checked.unreached.is_empty()) {
            (false, _) => Exit::Violated,
            (true, false) => Exit::Inconclusive,
            (true, true) => Exit::Holds,
        };
        let states = Coverage::some(checked.states, "state(s)");
        Ok(Conclusion::new(exit, states))
    }

    fn protocol(name: &str) -> anyhow::Result<Protocol> {
        let mut all = Protocol::ALL.into_iter();
        all.find(|protocol| protocol.name() == name).ok_or_else(|| {
            let names = Protocol::ALL.map(Protocol::name).join(", ");
            usage(format!("unknown model {name:?}; expected one of: {names}"))
        })
    }

    fn bug(protocol: Protocol, issue: Option<u32>) -> anyhow::Result<&'static Bug> {
        let bugs = protocol.bugs();
        let mut named = bugs.iter();
        named
            .find(|bug| issue.is_none_or(|issue| bug.issue == issue))
            .ok_or_else(|| {
                let issues: Vec<_> = bugs.iter().map(|bug| bug.issue.to_string()).collect();
                usage(format!(
                    "the model {} does not include bug #{}; available bugs: {}",
                    protocol.name(),
                    issue.unwrap_or_default(),
                    issues.join(", ")
                ))
            })
    }

    fn title(bug: Option<&Bug>) -> String {
        bug.map_or("the fixed design".into(), |bug| {
            format!("with #{}: {} (etcd {})", bug.issue, bug.what, bug.releases)
        })
    }

    fn check(protocol: Protocol, bug: Option<&'static Bug>) -> Checked {
        outln!("\n{}", title(bug));
        let begun = Instant::now();
        let checked = protocol.check(bug);
        let seconds = begun.elapsed().as_secs_f64();
        for found in &checked.counterexamples {
            outln!("  violated: {}", found.property);
            outln!("  shortest counterexample, {} steps:", found.steps.len());
            for (number, step) in found.steps.iter().enumerate() {
                outln!("    {:>2}. {}", number + 1, step.happens);
                for member in &step.members {
                    outln!("        {member}");
                }
            }
            outln!("    Result: {}", found.broken);
        }
        for property in &checked.properties {
            let mut broken = checked.counterexamples.iter();
            if !broken.any(|found| found.property == *property) {
                outln!("  holds: {property}");
            }
        }
        for situation in &checked.unreached {
            outln!("  inconclusive, because the search never reached this state: {situation}");
        }
        let (states, depth) = (checked.states, checked.depth);
        let holds = checked.counterexamples.is_empty();
        let visited = if holds {
            " (the whole state space)"
        } else {
            " visited"
        };
        outln!("  {states} states{visited}, at most {depth} steps from the start, {seconds:.2} s");
        checked
    }
}
