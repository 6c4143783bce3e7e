//! Firewalls that drop forwarded packets unless a rule accepts them, such as Docker's and ufw's.
//!
//! No table of ours can bring a packet back that another one drops, so the rules have to be in theirs. They are changed with
//! the program `iptables`, which such firewalls need themselves.

use std::process::{Command, Output, Stdio};

use ipnet::IpNet;

/// Docker leaves this chain to others, and asks it first.
const DOCKER: &str = "DOCKER-USER";

/// Lets packets of a bridge pass, where a firewall would drop them. Does nothing if they pass already.
pub(crate) fn admit(bridge: &str, network: IpNet) {
    let Some(chain) = chain(network) else { return };
    for rule in rules(bridge) {
        if !iptables(network, &[&["-C", chain][..], &rule].concat()).is_some_and(|output| output.status.success()) {
            drop(iptables(network, &[&["-I", chain][..], &rule].concat()));
        }
    }
}

/// Removes the rules again.
pub(crate) fn withdraw(bridge: &str, network: IpNet) {
    // The firewall may have changed since they were added.
    let Some(listed) = iptables(network, &["-S"]) else { return };
    let listed = String::from_utf8_lossy(&listed.stdout);
    for chain in [DOCKER, "FORWARD"].into_iter().filter(|chain| listed.contains(&format!("-A {chain} -i {bridge} "))) {
        for rule in rules(bridge) {
            drop(iptables(network, &[&["-D", chain][..], &rule].concat()));
        }
    }
}

/// From allocations everything, to them what they or the forwarding of ports have begun.
fn rules(bridge: &str) -> [Vec<&str>; 2] {
    let begun = ["-o", bridge, "-m", "conntrack", "--ctstate", "DNAT,RELATED,ESTABLISHED", "-j", "ACCEPT"];
    [vec!["-i", bridge, "-j", "ACCEPT"], begun.to_vec()]
}

/// The chain for rules of others; `None` if nothing is dropped.
fn chain(network: IpNet) -> Option<&'static str> {
    let listed = iptables(network, &["-S", "FORWARD"])?;
    let listed = String::from_utf8_lossy(&listed.stdout);
    if listed.contains(DOCKER) { Some(DOCKER) } else { listed.contains("-P FORWARD DROP").then_some("FORWARD") }
}

/// Runs the program for the network's family; `None` if it is missing.
fn iptables(network: IpNet, args: &[&str]) -> Option<Output> {
    let program = if network.addr().is_ipv4() { "iptables" } else { "ip6tables" };
    Command::new(program).arg("-w").args(args).stdin(Stdio::null()).output().ok()
}
