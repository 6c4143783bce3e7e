//! Puts each limit on input in `docs/limits.md` to an agent with 1 GiB: at its value, just above, and at 100 times that.
//!
//! `make test-limits` prints the time and memory of each attempt; `LIMIT=text` selects the cases whose name has that text.
//! CI only checks that the cases and the table agree.

mod cases;
mod connections;
mod http2;
mod inputs;
mod intentions;
mod proxy;
mod services;
mod target;

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use orch_tests::{processes, report};

use self::cases::{Case, TABLE};
use self::target::{Outcome, Target};

#[test]
fn each_row_of_the_table_has_a_case() {
    let page = include_str!("../../docs/limits.md");
    let mut input = "";
    let mut documented = BTreeSet::new();
    let first_table = page.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    for line in first_table.skip(2) {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        input = cells[1].split("**").nth(1).unwrap_or(input);
        documented.insert((input, cells[2], cells[3]));
    }
    let rows = TABLE.iter().filter(|row| !row.cases.is_empty());
    let tested: BTreeSet<_> = rows.map(|row| (row.input, row.limit, row.value)).collect();
    let untested = &documented - &tested;
    let undocumented = &tested - &documented;
    assert!(untested.is_empty(), "tests/limits/cases.rs has no case for {untested:#?}");
    assert!(undocumented.is_empty(), "docs/limits.md has no row for {undocumented:#?}");
}

#[test]
fn each_limit_holds_within_a_gibibyte() {
    let wanted = std::env::var_os("LIMIT").unwrap_or_default().to_string_lossy().into_owned();
    let cases = TABLE.iter().flat_map(|row| row.cases).filter(|case| case.name.contains(&wanted));
    let attempts = cases.flat_map(|case| case.sizes().map(move |size| (case, size)));
    let (waiting, working): (Vec<_>, Vec<_>) = attempts.partition(|(case, _)| case.is_timeout);
    assert!(!waiting.is_empty() || !working.is_empty(), "no case has {wanted:?} in its name");
    let failures: Vec<_> = thread::scope(|scope| {
        // A thread each, because an attempt enters a network namespace. Those that only wait run beside the others.
        let start =
            |(case, size)| scope.spawn(move || attempt(case, size).with_context(|| format!("{} at {size}", case.name)));
        let waiting: Vec<_> = waiting.into_iter().map(start).collect();
        let ended = working.into_iter().map(start).chain(waiting).map(thread::ScopedJoinHandle::join);
        let failed = ended.filter_map(|ended| ended.unwrap_or_else(|_| bail!("an attempt has panicked")).err());
        failed.map(|error| format!("{error:#}")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Puts one size of a case to a new agent, and prints what that has cost.
fn attempt(case: &Case, size: usize) -> Result<()> {
    let target = Target::start(case.setup)?;
    let pid = target.agent.pid();
    let cpu_before = processes::cpu_time(pid).unwrap_or_default();
    let began = Instant::now();
    let outcome = (case.probe)(&target, size);
    let cpu = processes::cpu_time(pid).unwrap_or_default().saturating_sub(cpu_before);
    let wall = began.elapsed();
    let peak = processes::peak_resident_kib(pid).unwrap_or_default() >> 10;
    let shown = match &outcome {
        Ok(Outcome::Accepted) => "accepted".to_owned(),
        Ok(Outcome::Refused(reason)) => {
            format!("refused: {:.120}", reason.split_whitespace().collect::<Vec<_>>().join(" "))
        }
        Err(error) => format!("FAILED: {error:#}"),
    };
    report::line(format!("{:<28} {size:>10} {cpu:>8.2?} CPU {wall:>8.2?} {peak:>4} MiB  {shown}", case.name));
    target.check_alive()?;
    match outcome? {
        Outcome::Accepted => ensure!(size <= case.accepted, "it was accepted"),
        Outcome::Refused(reason) => {
            ensure!(size > case.accepted, "it was refused: {reason:.300}");
            // Far above its limit, an input may exceed another one first.
            ensure!(size > case.refused || reason.contains(case.reason), "{:?} is not in {reason:.300}", case.reason);
        }
    }
    Ok(())
}
