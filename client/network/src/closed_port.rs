//! Finds a firewall of this machine that drops connections to a TCP port.
//!
//! It reads rules, and sends no packet. A rule that may admit the port counts as one that does, such as one for a source or
//! an interface: a false alarm would stay for ever.

use std::time::{Duration, Instant};

use crate::{firewall, foreign_tables, table};

/// The legacy tables have no generation that shows their changes.
const LEGACY_INTERVAL: Duration = Duration::from_secs(60);

/// Reads the rules again only when they may have changed.
#[derive(Debug, Default)]
pub struct FirewallWatch {
    /// The generation of the packet filter at the last reading, and its time.
    last: Option<(u32, Instant)>,
    remedy: Option<String>,
}

impl FirewallWatch {
    /// The command that opens `port`, if a firewall closes it. Blocks. Without root, nothing is found.
    pub fn remedy_for(&mut self, port: u16, bridge: &str) -> Option<String> {
        let generation = table::generation()?;
        let is_outdated = self.last.is_none_or(|(known, at)| {
            known != generation || (at.elapsed() >= LEGACY_INTERVAL && firewall::has_legacy_tables())
        });
        if is_outdated {
            self.last = Some((generation, Instant::now()));
            // Tables that cannot be read give no reason for an alarm.
            self.remedy = firewall::remedy_for_port(port, bridge)
                .or_else(|| foreign_tables::remedy_for_port(port, bridge).unwrap_or_default());
        }
        self.remedy.clone()
    }
}
