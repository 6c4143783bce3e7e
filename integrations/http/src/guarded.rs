//! Requests to URLs that users have chosen, and that must not reach every address.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Url};

/// Whether the proxy in the environment is used. It resolves names itself, so the guard does not see their addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proxy {
    FromEnvironment,
    None,
}

/// The rest of a sentence about an address that is refused, such as `is link-local`.
type Refusal = dyn Fn(IpAddr) -> Option<&'static str> + Send + Sync;

/// Checks each address when it is connected to, so a name cannot pass with one address and be used with another.
#[derive(Clone)]
pub struct AddressGuard(Arc<Refusal>);

impl std::fmt::Debug for AddressGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AddressGuard").finish_non_exhaustive()
    }
}

impl AddressGuard {
    pub fn new(refusal: Arc<Refusal>) -> Self {
        Self(refusal)
    }

    /// Fails if the URL's host is a refused address. A host name is checked when it is resolved.
    pub fn check(&self, url: &Url) -> Result<(), String> {
        let literal = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
        match literal.and_then(|address| (self.0)(address.to_canonical())) {
            Some(refusal) => Err(format!("its address {refusal}")),
            None => Ok(()),
        }
    }

    /// A client for requests to `url`, which follows no redirect.
    pub fn client(&self, url: &Url, timeout: Duration, proxy: Proxy) -> Result<Client, String> {
        self.check(url)?;
        let builder = crate::builder(url, timeout).connect_timeout(timeout).dns_resolver(Arc::new(self.clone()));
        let builder = if proxy == Proxy::None { builder.no_proxy() } else { builder };
        builder.build().map_err(|error| crate::cause(&error))
    }
}

impl Resolve for AddressGuard {
    fn resolve(&self, name: Name) -> Resolving {
        let refusal = Arc::clone(&self.0);
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            // The message does not name the address: that would leak a private DNS zone to a tenant.
            match found.iter().find_map(|address| refusal(address.ip().to_canonical())) {
                Some(refusal) => Err(format!("its address {refusal}").into()),
                None => Ok(Box::new(found.into_iter()) as Addrs),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refused_address_is_reached_neither_by_name_nor_in_another_spelling() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let guard = AddressGuard::new(Arc::new(|address| address.is_loopback().then_some("is refused")));
        for host in ["localhost", "127.0.0.1", "2130706433", "0x7f.1", "[::ffff:127.0.0.1]", "a@127.1"] {
            let url = Url::parse(&format!("http://{host}:{port}/")).unwrap();
            let error = match guard.client(&url, Duration::from_secs(5), Proxy::None) {
                Ok(client) => crate::cause(&client.post(url).send().await.unwrap_err()),
                Err(error) => error,
            };
            assert_eq!(error, "its address is refused", "{host}");
        }
        assert!(listener.accept().is_err());
    }
}
