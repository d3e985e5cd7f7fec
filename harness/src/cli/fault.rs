//! `gauntlet fault`.

use crate::tester::control;
use crate::tester::control::VARIABLE;
use checker::verdict::Exit;
use clap::Args as ClapArgs;
use runner::system::console::{errln, outln};
use runner::system::usage::usage;

use crate::cli::conclusion::Conclusion;

pub(super) const EXAMPLES: &str = "\
Examples, in a command that `gauntlet test` runs:
  gauntlet fault kill leader
  gauntlet fault cut m2 how=blackhole clients=true
  gauntlet fault lose_response
  gauntlet fault heal
  curl -fsS -X POST \"$GAUNTLET_CONTROL/kill/leader\"

Actions and fields are those of scenario files (docs/steps.md). The call returns when the fault has taken \
effect, and prints the members that it acted on.

Exit codes: 0 the fault took effect, 2 it had no effect, 64 invalid action or no running test.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// The action, such as kill, restart, pause, cut, heal, lose_response or expire_leases.
    action: String,
    /// One target (such as leader, follower, m2, all, or all but m2), and the action's other fields as NAME=VALUE.
    #[arg(value_name = "TARGET|NAME=VALUE")]
    arguments: Vec<String>,
    /// Print the result as one JSON object.
    #[arg(long)]
    json: bool,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let url = std::env::var(VARIABLE).map_err(|_| {
        usage(format!(
            "{VARIABLE} is not set: call this from a command that `gauntlet test` runs, without --envtest"
        ))
    })?;
    let (mut fields, mut target) = (Vec::new(), Vec::new());
    for argument in &args.arguments {
        match argument.split_once('=') {
            Some((name, value)) => fields.push((name.to_owned(), value.to_owned())),
            None => target.push(argument.as_str()),
        }
    }
    if !target.is_empty() {
        fields.push(("target".into(), target.join(" ")));
    }
    match control::request_fault(&url, &args.action, &fields)? {
        Ok(receipt) if args.json => outln!("{}", serde_json::to_string(&receipt)?),
        Ok(receipt) => receipt.members.iter().for_each(|member| outln!("{member}")),
        Err(why) => {
            errln!("gauntlet: {why}");
            return Ok(Conclusion::failure(Exit::Inconclusive));
        }
    }
    Ok(Conclusion::DONE)
}
