//! CPU time for 300 and for 3,000 jobs with a route each, from their submission until the proxy serves them.

use anyhow::Result;
use orch_tests::report;
use orch_tests::routes::{self, Cost};

/// Runs of the smaller size, of which the median counts.
const RUNS: usize = 5;

fn main() -> Result<()> {
    let total = |cost: &Cost| cost.agent + cost.proxy;
    let mut few = (0..RUNS).map(|_| routes::serve(300)).collect::<Result<Vec<_>>>()?;
    few.sort_by_key(total);
    let few = few[RUNS / 2];
    let many = routes::serve(3000)?;
    for (count, Cost { agent, proxy }) in [(300, few), (3000, many)] {
        report::line(format!("CPU time for {count} jobs with a route each: agent {agent:.2?}, proxy {proxy:.2?}"));
    }
    let ratios = [("agent", many.agent, few.agent), ("agent and proxy", total(&many), total(&few))];
    for (who, many, few) in ratios {
        report::figure(
            &format!("3,000 jobs against 300, {who}"),
            &format!("{:.1} ×", many.div_duration_f64(few)),
            "≤ 12 ×",
        );
    }
    Ok(())
}
