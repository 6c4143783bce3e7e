//! Firewalls made with `iptables` that drop packets unless a rule accepts them, such as Docker's and ufw's.
//!
//! No table of ours can bring a packet back that another one drops, so the rules have to be in theirs. They are changed with
//! the program `iptables`, which such firewalls need themselves.

use std::process::{Command, Output, Stdio};

use ipnet::IpNet;

/// Docker leaves this chain to others, and asks it first.
const DOCKER: &str = "DOCKER-USER";
const FORWARD: &str = "FORWARD";
const INPUT: &str = "INPUT";

/// Lets packets of a bridge pass, where a firewall would drop them. Does nothing if they pass already.
///
/// `gateway` is the bridge's address in its network. Returns a warning for each rule that cannot be added.
pub(crate) fn admit(bridge: &str, gateway: IpNet) -> Vec<String> {
    let listed = list(gateway);
    let forwarding = if rules_of(&listed, FORWARD).any(|rule| rule.contains(DOCKER)) {
        Some((DOCKER, 1))
    } else {
        position(&listed, FORWARD).map(|position| (FORWARD, position))
    };
    let mut warnings = Vec::new();
    for (chain, position) in forwarding.into_iter().chain(position(&listed, INPUT).map(|position| (INPUT, position))) {
        for rule in rules(chain, bridge, gateway) {
            let insertion = format!("-I {chain} {position} {rule}");
            if !succeeds(gateway, &format!("-C {chain} {rule}")) && !succeeds(gateway, &insertion) {
                let program = program(gateway);
                warnings.push(format!("a firewall drops their packets, and `{program} {insertion}` has failed"));
            }
        }
    }
    warnings
}

/// Removes the rules again.
pub(crate) fn withdraw(bridge: &str, gateway: IpNet) {
    // The firewall may have changed since they were added.
    let (listed, own) = (list(gateway), format!("-i {bridge} "));
    for chain in [DOCKER, FORWARD, INPUT] {
        if rules_of(&listed, chain).any(|rule| rule.contains(&own)) {
            for rule in rules(chain, bridge, gateway) {
                drop(iptables(gateway, &format!("-D {chain} {rule}")));
            }
        }
    }
}

/// The rules that a bridge needs in a chain.
fn rules(chain: &str, bridge: &str, gateway: IpNet) -> Vec<String> {
    if chain == INPUT {
        // Only the name server, which has no IPv6 address: the other ports of the host stay closed.
        let dns = |protocol| format!("-i {bridge} -d {} -p {protocol} --dport 53 -j ACCEPT", gateway.addr());
        return if gateway.addr().is_ipv4() { vec![dns("udp"), dns("tcp")] } else { Vec::new() };
    }
    // From allocations everything, to them what they or the forwarding of ports have begun.
    let begun = format!("-o {bridge} -m conntrack --ctstate DNAT,RELATED,ESTABLISHED -j ACCEPT");
    vec![format!("-i {bridge} -j ACCEPT"), begun]
}

/// Where our rules go in a built-in chain, counted from 1; `None` if the chain does not drop by default.
fn position(listed: &str, chain: &str) -> Option<usize> {
    // Right before a rule that refuses everything, so that the operator's other rules still apply.
    let refusal = rules_of(listed, chain).position(|rule| refuses_all(listed, rule));
    let policy = format!("-P {chain} DROP");
    refusal.map(|index| index + 1).or_else(|| listed.lines().any(|line| line == policy).then_some(1))
}

/// Whether a rule has no condition and drops, or jumps to a chain with such a rule. The kernel allows no loops.
fn refuses_all(listed: &str, rule: &str) -> bool {
    let after_comment = rule.strip_prefix("-m comment --comment ").and_then(|rest| rest.rsplit_once(" -j "));
    let target = after_comment.map(|(_, target)| target).or_else(|| rule.strip_prefix("-j "));
    match target.and_then(|target| target.split(' ').next()) {
        Some("DROP" | "REJECT") => true,
        Some(chain) => rules_of(listed, chain)
            .take_while(|rule| !rule.ends_with("-j RETURN"))
            .any(|rule| refuses_all(listed, rule)),
        None => false,
    }
}

/// The rules of a chain in the output of `iptables -S`, without `-A CHAIN`.
fn rules_of<'a>(listed: &'a str, chain: &'a str) -> impl Iterator<Item = &'a str> {
    listed.lines().filter_map(move |line| {
        let rule = line.strip_prefix("-A ")?;
        let (name, rule) = rule.split_once(' ').unwrap_or((rule, ""));
        (name == chain).then_some(rule)
    })
}

/// The table `filter`; empty if the program is missing.
fn list(network: IpNet) -> String {
    iptables(network, "-S").map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn succeeds(network: IpNet, args: &str) -> bool {
    iptables(network, args).is_some_and(|output| output.status.success())
}

fn program(network: IpNet) -> &'static str {
    if network.addr().is_ipv4() { "iptables" } else { "ip6tables" }
}

/// Runs the program for the network's family; `None` if it is missing. Names of interfaces have no spaces.
fn iptables(network: IpNet, args: &str) -> Option<Output> {
    Command::new(program(network)).arg("-w").args(args.split(' ')).stdin(Stdio::null()).output().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_go_before_what_refuses_all_packets() {
        for (listed, expected) in [
            ("-P INPUT ACCEPT\n-P FORWARD DROP\n-A INPUT -s 10.0.0.1/32 -j DROP", None),
            ("-P INPUT DROP\n-A INPUT -j own\n-A own -i lo -j ACCEPT", Some(1)),
            ("-A INPUT\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited", Some(3)),
            ("-A INPUT -i lo -j ACCEPT\n-A INPUT -m comment --comment \"the rest\" -j DROP", Some(2)),
            ("-A INPUT -j LOG\n-A INPUT -j own\n-A own -i lo -j ACCEPT\n-A own -j DROP", Some(2)),
            ("-A INPUT -j own\n-A own -i lo -j RETURN\n-A own -j DROP", None),
            ("-A INPUT_own -j DROP", None),
        ] {
            assert_eq!(position(listed, INPUT), expected, "{listed}");
        }
    }
}
