//! Waits at the start until the machine has the interface and the addresses that the configuration names.
//!
//! `network-online.target` does not wait for a VPN, and gives up on a late DHCP server.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use orch_config::{Agent, Error, Sources};
use sd_notify::NotifyState;

use crate::systemd::notify;
use crate::{banner, host};

const INTERVAL: Duration = Duration::from_secs(1);

/// Loads the configuration once the network is there. No signal has a handler yet, so any signal ends the wait.
///
/// A development agent does not wait: the person who starts it would rather see the error.
pub(crate) fn load_when_online(sources: &Sources) -> Result<Agent, Error> {
    let mut announced = None;
    loop {
        let loaded = orch_config::load(sources, &host::facts());
        let Some(reason) = missing_network(&loaded).filter(|_| !sources.dev) else { return loaded };
        if announced.as_ref() != Some(&reason) {
            banner::alert(&format!("Waiting for the network: {reason}"));
            notify(&[NotifyState::Status("waiting for the network")]);
            announced = Some(reason);
        }
        std::thread::sleep(INTERVAL);
    }
}

fn missing_network(loaded: &Result<Agent, Error>) -> Option<String> {
    match loaded {
        Ok(config) => {
            let mut listeners = config.http.listen.iter().chain(config.server.as_ref().map(|server| &server.rpc_bind));
            let missing = listeners.find(|address| is_missing(**address))?;
            Some(format!("this machine has no address {}; if it is wrong, change bind_addr or addresses", missing.ip()))
        }
        Err(error) => error.only_lacks_network.then(|| error.to_string()),
    }
}

/// Asks the kernel, because the list of interfaces knows neither `ip_nonlocal_bind` nor tentative IPv6 addresses.
fn is_missing(mut address: SocketAddr) -> bool {
    // A machine without IPv6 never gets `::1`.
    let may_come = !address.ip().is_loopback() && !address.ip().is_unspecified();
    address.set_port(0);
    may_come && UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
