//! Output of the benchmarks: measured figures with their targets, and the speed of the disk for comparison.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

/// Measured durations, sorted.
#[derive(Debug, Clone)]
pub struct Times(Vec<Duration>);

impl Times {
    /// `times` must not be empty.
    pub fn new(mut times: Vec<Duration>) -> Self {
        assert!(!times.is_empty(), "nothing was measured");
        times.sort();
        Self(times)
    }

    /// The smallest time that is not exceeded by `percent` of all.
    pub fn percentile(&self, percent: usize) -> Duration {
        let rank = (self.0.len() * percent).div_ceil(100).max(1);
        self.0[rank - 1]
    }

    pub fn median(&self) -> Duration {
        self.percentile(50)
    }

    pub fn longest(&self) -> Duration {
        self.percentile(100)
    }

    pub fn median_and_longest(&self) -> String {
        format!("median {}, longest {}", ms(self.median()), ms(self.longest()))
    }
}

/// Whether the command line asks for the part `name` of a benchmark: with a part of that name, or by naming none.
pub fn is_selected(name: &str) -> bool {
    let filters: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()))
}

/// Milliseconds with two decimals.
pub fn ms(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1000.0)
}

pub fn line(text: impl AsRef<str>) {
    // Fails if standard output is closed, which is no reason to abort the benchmark.
    let _unwritten = writeln!(std::io::stdout().lock(), "{}", text.as_ref());
}

/// Prints a figure with its target.
pub fn figure(what: &str, measured: &str, target: &str) {
    line(format!("{what:<52} {measured:<34} target {target}"));
}

/// Prints a figure in which orch has no part. It shows what the machine can do at that time.
pub fn floor(what: &str, measured: &str) {
    line(format!("floor: {what}: {measured}"));
}

/// Measures and prints how long the disk takes to write 4 KiB durably, which is the lower limit for a write of the
/// cluster.
pub fn disk_floor(directory: &Path) -> Result<Times> {
    let path = directory.join("fdatasync-floor");
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(&path);
    let file = file.with_context(|| path.display().to_string())?;
    file.write_all_at(&[0; 65536], 0)?;
    file.sync_all()?;
    let mut times = Vec::with_capacity(200);
    for n in 0_u64..200 {
        let begun = Instant::now();
        file.write_all_at(&[1; 4096], (n % 16) * 4096)?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    std::fs::remove_file(&path)?;
    let times = Times::new(times);
    let measured = format!("p50 {}, p99 {}", ms(times.median()), ms(times.percentile(99)));
    floor("fdatasync of one overwritten page, where the data directories are", &measured);
    Ok(times)
}
