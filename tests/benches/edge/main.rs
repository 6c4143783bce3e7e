//! The figures of edge fleets. Arguments name the parts to run; by default all, which takes an hour. Needs root.

mod fleet;
mod idle;
mod reboot;
mod slow_link;

use anyhow::Result;

type Part = (&'static str, fn() -> Result<()>);

const PARTS: [Part; 4] =
    [("reboot", reboot::run), ("fleet", fleet::run), ("slow-link", slow_link::run), ("idle", idle::run)];

fn main() -> Result<()> {
    let named: Vec<_> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    let is_wanted = |(name, _): &&Part| named.is_empty() || named.iter().any(|named| named == name);
    PARTS.iter().filter(is_wanted).try_for_each(|(_, run)| run())
}

/// A system job with one process. `task` is HCL for its block.
fn system_job(version: u32, task: &str) -> String {
    format!(
        r#"
job "app" {{
  type = "system"
  update {{
    min_healthy_time  = "1s"
    healthy_deadline  = "1h"
    progress_deadline = "2h"
  }}
  group "main" {{
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo version {version}; exec sleep 36000"]
      }}
{task}
    }}
  }}
}}
"#
    )
}
