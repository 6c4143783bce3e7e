//! Traefik's `ipstrategy`: which address stands for the client of a request.

use std::net::IpAddr;

use ipnet::IpNet;

use super::Options;

/// Where a middleware finds the address of the client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum IpStrategy {
    /// The client as the proxy knows it.
    #[default]
    Client,
    /// The entry of `X-Forwarded-For` that has so many others to its right.
    Forwarded { skipped: usize },
    /// The last entry of `X-Forwarded-For` that is in none of these networks.
    Excluding(Vec<IpNet>),
}

impl IpStrategy {
    /// The address, if the request has it. `forwarded` is `X-Forwarded-For` as a trusted proxy has sent it.
    pub fn address(&self, client: IpAddr, forwarded: &str) -> Option<IpAddr> {
        let mut entries = forwarded.rsplit(',').map(|entry| Some(entry.trim().parse::<IpAddr>().ok()?.to_canonical()));
        match self {
            Self::Client => Some(client),
            Self::Forwarded { skipped } => entries.nth(*skipped)?,
            // An entry that is no address ends the search: those before it are claims of the client.
            Self::Excluding(networks) => entries.find(|entry| {
                !entry.is_some_and(|address| networks.iter().any(|network| network.contains(&address)))
            })?,
        }
    }
}

impl Options<'_> {
    /// Reads the options `depth` and `excludedips` that follow `prefix`. As in Traefik, `depth` takes precedence.
    pub(super) fn ip_strategy(&self, prefix: &str) -> Result<IpStrategy, String> {
        let skipped = self.number::<usize>(&format!("{prefix}depth"))?.and_then(|depth| depth.checked_sub(1));
        let excluded = self.networks(&format!("{prefix}excludedips"))?;
        Ok(match skipped {
            Some(skipped) => IpStrategy::Forwarded { skipped },
            None if excluded.is_empty() => IpStrategy::Client,
            None => IpStrategy::Excluding(excluded),
        })
    }

    /// A list of networks and single addresses.
    pub(super) fn networks(&self, name: &str) -> Result<Vec<IpNet>, String> {
        let network = |text: String| {
            let address = || text.parse().map(|address: IpAddr| address.into());
            text.parse().or_else(|_| address()).map_err(|_| format!("has {text:?}, which is not a network"))
        };
        self.list(name).into_iter().map(network).collect()
    }
}
