//! Measures what sampling for a run's measurements costs in throughput, within one run.
//!
//! The run has three members and unthrottled clients, and a limit, which makes it sample more often.
//! In every other second, additional samplers run beside the usual one.
//! The drop in throughput, divided by their number, is the cost of one.
//!
//! `cargo bench -p gauntlet --bench sampler`. `BENCH_PAIRS` sets the number of compared pairs of seconds (60), and
//! `BENCH_STORE` the store (`etcd@3.7.4`, installed on first use).
//!
//! It needs an idle machine, and fails if the cost is above 5 %.

mod statistics;

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use runner::campaign::{Cell, resolve, runtime};
use runner::run::progress::Progress;
use runner::run::{phases, record};
use runner::workload::admin::Admin;
use runner::workload::sampler::Sampler;
use runner::workload::traffic::Gate;
use scenarios::Scenario;
use scenarios::plan::Plan;
use tokio::time::sleep;

/// Several samplers make the difference larger than the noise.
const EXTRA_SAMPLERS: usize = 4;
const SLICE: Duration = Duration::from_secs(1);
/// The longest traffic that is sampled at the full rate. The run stops when the comparison is done.
const TRAFFIC_SECONDS: u32 = 500;
const COST_MAX: f64 = 0.05;

fn main() -> anyhow::Result<()> {
    let pairs: usize = std::env::var("BENCH_PAIRS").map_or(Ok(60), |pairs| pairs.parse())?;
    anyhow::ensure!((2..=200).contains(&pairs), "BENCH_PAIRS must be 2 to 200");
    let store = std::env::var("BENCH_STORE").unwrap_or_else(|_| "etcd@3.7.4".into());
    let text = format!(
        "name = \"bench\"\ntitle = \"Bench\"\n[cluster]\nsnapshot_count = 100000\n\
         [traffic]\nprofile = \"writes\"\ntime = \"{TRAFFIC_SECONDS} s\"\nclients = 8\nvalue_bytes = 64\n\
         [[limit]]\nmeasure = \"elections\"\nmax = 0"
    );
    let out = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let (scenario, subject) = (Scenario::parse("bench.toml", &text)?, resolve(&store, &[])?);
    let mut prepared = Cell::new(&scenario, &subject, 1, out.path()).prepare()?;
    prepared.options.launcher = env!("CARGO_BIN_EXE_gauntlet").into();
    let (plan, progress) = (&prepared.plan, Progress::new("", true));
    let run = record(plan, &prepared.options, &progress, async |admin: &Admin| {
        tokio::select! {
            rates = compare(admin, plan, pairs) => rates,
            ended = phases(plan, admin, None, &progress) => ended.and(Err(anyhow::anyhow!("traffic ended early"))),
        }
    });
    let rates = runtime()?.block_on(run)?.result;

    let usual = rates.iter().map(|[usual, _]| usual).sum::<f64>() / rates.len() as f64;
    let (cost, standard_error) = statistics::relative_cost(&rates);
    let [cost, standard_error] = [cost, standard_error].map(|all| all / EXTRA_SAMPLERS as f64);
    println!(
        "{store}: {usual:.0} requests/s; sampling costs {:.2} % of that (standard error {:.2} %, {pairs} pairs)",
        100.0 * cost,
        100.0 * standard_error
    );
    anyhow::ensure!(cost <= COST_MAX, "sampling costs more than 5 %");
    Ok(())
}

/// Returns pairs of request rates: without and with the additional samplers.
async fn compare(admin: &Admin, plan: &Plan, pairs: usize) -> anyhow::Result<Vec<[f64; 2]>> {
    while admin.recorder().operations() == 0 {
        sleep(SLICE).await;
    }
    let samplers = try_join_all((0..EXTRA_SAMPLERS).map(|_| Sampler::start(admin, plan))).await?;
    let gate = Gate::default();
    let mut rates = vec![[0.0; 2]; pairs];
    for (index, pair) in rates.iter_mut().enumerate() {
        // The order alternates, so that a trend cancels out.
        for side in [index % 2, 1 - index % 2] {
            let (start, before) = (Instant::now(), admin.recorder().operations());
            if side == 0 {
                sleep(SLICE).await;
            } else {
                let sampling = samplers
                    .iter()
                    .map(|sampler| sampler.during(&gate, sleep(SLICE)));
                try_join_all(sampling).await?;
            }
            let requests = admin.recorder().operations() - before;
            pair[side] = requests as f64 / start.elapsed().as_secs_f64();
        }
    }
    Ok(rates)
}
