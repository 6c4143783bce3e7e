//! Firewalls made with `iptables` that drop packets unless a rule accepts them, such as Docker's and ufw's.
//!
//! No table of ours can bring a packet back that another table drops, so the rules have to be in the firewall's tables.
//! They are changed with the program `iptables`, which such firewalls need themselves.

use std::process::{Command, Output, Stdio};

use ipnet::{IpNet, Ipv4Net};

/// Docker leaves this chain to others, and asks it first.
const DOCKER: &str = "DOCKER-USER";
const FORWARD: &str = "FORWARD";
const INPUT: &str = "INPUT";

/// Lets packets of a bridge pass, where a firewall would drop them. Does nothing if they pass already.
///
/// `gateway` is the bridge's address in its network. Returns a warning for each rule that cannot be added.
pub(crate) fn admit(bridge: &str, gateway: IpNet) -> Vec<String> {
    programs(gateway).flat_map(|program| admit_with(program, bridge, gateway)).collect()
}

fn admit_with(program: &str, bridge: &str, gateway: IpNet) -> Vec<String> {
    let listed = list(program);
    let forwarding = if rules_of(&listed, FORWARD).any(|rule| rule.contains(DOCKER)) {
        Some((DOCKER, 1))
    } else {
        position(&listed, FORWARD).map(|position| (FORWARD, position))
    };
    let mut warnings = Vec::new();
    for (chain, position) in forwarding.into_iter().chain(position(&listed, INPUT).map(|position| (INPUT, position))) {
        for rule in rules(chain, bridge, gateway) {
            let insertion = format!("-I {chain} {position} {rule}");
            if !succeeds(program, &format!("-C {chain} {rule}")) && !succeeds(program, &insertion) {
                warnings.push(format!("a firewall drops their packets, and `{program} {insertion}` has failed"));
            }
        }
    }
    warnings
}

/// The command that opens a TCP port, if incoming packets are dropped by default and no rule may admit them.
pub(crate) fn remedy_for_port(port: u16, bridge: &str) -> Option<String> {
    programs(IpNet::V4(Ipv4Net::default())).find_map(|program| {
        let listed = list(program);
        if !closes_port(&listed, port, bridge) {
            return None;
        }
        let is_ufw = listed.lines().any(|line| line == "-N ufw-user-input");
        Some(if is_ufw {
            format!("ufw allow {port}/tcp")
        } else {
            format!("{program} -I INPUT -p tcp --dport {port} -j ACCEPT")
        })
    })
}

pub(crate) fn has_legacy_tables() -> bool {
    programs(IpNet::V4(Ipv4Net::default())).count() > 1
}

fn closes_port(listed: &str, port: u16, bridge: &str) -> bool {
    position(listed, INPUT).is_some() && !may_admit(listed, INPUT, port, bridge)
}

/// Whether a rule of the chain, or of one that it jumps to, names the port, or accepts all from a source or an interface.
fn may_admit(listed: &str, chain: &str, port: u16, bridge: &str) -> bool {
    rules_of(listed, chain).any(|rule| {
        let words: Vec<_> = rule.split(' ').collect();
        let value = |options: &[&str]| words.windows(2).find(|pair| options.contains(&pair[0])).map(|pair| pair[1]);
        let Some(target) = value(&["-j", "-g"]).filter(|target| !["DROP", "REJECT", "LOG"].contains(target)) else {
            return false;
        };
        let interface = value(&["-i"]);
        if value(&["-p"]).is_some_and(|protocol| protocol != "tcp")
            || interface.is_some_and(|name| ["lo", bridge].contains(&name))
        {
            return false;
        }
        match value(&["--dport", "--dports"]) {
            Some(ports) => ports.split(',').any(|range| has_port(range, port)),
            None if target == "ACCEPT" => interface.is_some() || value(&["-s", "--src-range", "--match-set"]).is_some(),
            None => may_admit(listed, target, port, bridge),
        }
    })
}

/// `range` is `80` or `80:90`.
fn has_port(range: &str, port: u16) -> bool {
    let (first, last) = range.split_once(':').unwrap_or((range, range));
    first.parse().is_ok_and(|first: u16| first <= port) && last.parse().is_ok_and(|last: u16| port <= last)
}

/// Removes the rules again.
pub(crate) fn withdraw(bridge: &str, gateway: IpNet) {
    // The firewall may have changed since they were added.
    let own = format!("-i {bridge} ");
    for program in programs(gateway) {
        let listed = list(program);
        for chain in [DOCKER, FORWARD, INPUT] {
            if rules_of(&listed, chain).any(|rule| rule.contains(&own)) {
                for rule in rules(chain, bridge, gateway) {
                    drop(iptables(program, &format!("-D {chain} {rule}")));
                }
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

/// Whether a rule has no condition but TCP or UDP and drops, or jumps to a chain with such a rule. The kernel allows no loops.
fn refuses_all(listed: &str, rule: &str) -> bool {
    let protocols = ["-p tcp -m tcp ", "-p udp -m udp ", "-p tcp ", "-p udp "];
    let rule = protocols.iter().find_map(|protocol| rule.strip_prefix(protocol)).unwrap_or(rule);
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
fn list(program: &str) -> String {
    iptables(program, "-S").map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn succeeds(program: &str, args: &str) -> bool {
    iptables(program, args).is_some_and(|output| output.status.success())
}

/// The programs for the network's family. The kernel's older tables filter beside nftables, once a program has used
/// them.
fn programs(network: IpNet) -> impl Iterator<Item = &'static str> {
    let (usual, legacy, tables) = match network {
        IpNet::V4(_) => ("iptables", "iptables-legacy", "/proc/thread-self/net/ip_tables_names"),
        IpNet::V6(_) => ("ip6tables", "ip6tables-legacy", "/proc/thread-self/net/ip6_tables_names"),
    };
    let is_used = std::fs::read_to_string(tables).is_ok_and(|names| names.lines().any(|name| name == "filter"));
    [usual].into_iter().chain(is_used.then_some(legacy))
}

/// `None` if the program is missing. Names of interfaces have no spaces.
fn iptables(program: &str, args: &str) -> Option<Output> {
    Command::new(program).arg("-w").args(args.split(' ')).stdin(Stdio::null()).output().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_closed_unless_a_rule_may_admit_it() {
        let closes = |rule: &str| {
            let usual =
                "-A INPUT -i lo -j ACCEPT\n-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT\n-A INPUT -j user";
            closes_port(&format!("-P INPUT DROP\n{usual}\n-A user {rule} -j ACCEPT\n"), 4650, "orch")
        };
        for rule in
            ["-p tcp -m tcp --dport 22", "-p udp -m udp --dport 4650", "-i orch", "-s 10.0.0.0/8 -p tcp --dport 22"]
        {
            assert!(closes(rule), "{rule}");
        }
        for rule in
            ["-p tcp -m tcp --dport 4650", "-p tcp -m multiport --dports 22,4646:4700", "-s 10.0.0.0/8", "-i wg0"]
        {
            assert!(!closes(rule), "{rule}");
        }
        assert!(!closes_port("-P INPUT ACCEPT\n", 4650, "orch"));
    }

    #[test]
    fn rules_go_before_what_refuses_all_packets() {
        for (listed, expected) in [
            ("-P INPUT ACCEPT\n-P FORWARD DROP\n-A INPUT -s 10.0.0.1/32 -j DROP", None),
            ("-P INPUT DROP\n-A INPUT -j own\n-A own -i lo -j ACCEPT", Some(1)),
            ("-A INPUT\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited", Some(3)),
            ("-A INPUT -i lo -j ACCEPT\n-A INPUT -m comment --comment \"the rest\" -j DROP", Some(2)),
            ("-A INPUT -j LOG\n-A INPUT -j own\n-A own -i lo -j ACCEPT\n-A own -j DROP", Some(2)),
            ("-A INPUT -j own\n-A own -i lo -j RETURN\n-A own -j DROP", None),
            ("-A INPUT -p tcp -m tcp --dport 22 -j DROP\n-A INPUT -p udp -j REJECT\n-A INPUT -j REJECT", Some(2)),
            ("-A INPUT_own -j DROP", None),
        ] {
            assert_eq!(position(listed, INPUT), expected, "{listed}");
        }
    }
}
