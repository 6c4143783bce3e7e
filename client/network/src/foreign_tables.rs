//! Firewalls with nftables tables of their own, such as firewalld.
//!
//! Their owners rewrite those tables, and firewalld can lock its own. So we add no rules there, but tell the operator the
//! command that lets the packets of a bridge pass.

use std::io;

use netlink_packet_core::Emitable as _;
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, Hook, InetHookNumber, NfTablesMessage, RuleAttribute, RuleMessage,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netlink::Netlink;

const FIREWALLD: &str = "firewalld";
const POLICY_DROP: u32 = 0;

/// A chain that drops incoming or forwarded packets by default.
struct ClosedChain {
    family: NetfilterProtoFamily,
    table: String,
    name: String,
    is_input: bool,
}

/// A warning for each firewall that drops packets by default, and has no rule that names the bridge.
pub(crate) fn warnings(bridge: &str) -> io::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for chain in closed_chains()? {
        if !names_interface(&chain, bridge)? {
            warnings.push(chain.warning(bridge));
        }
    }
    Ok(warnings)
}

fn closed_chains() -> io::Result<Vec<ClosedChain>> {
    let mut chains = Vec::new();
    for family in [NetfilterProtoFamily::Inet, NetfilterProtoFamily::IPv4] {
        list(family, NfTablesMessage::GetChain(ChainMessage { attributes: Vec::new() }), |answer| {
            if let NfTablesMessage::NewChain(chain) = answer {
                chains.extend(ClosedChain::read(family, &chain.attributes));
            }
        })?;
    }
    Ok(chains)
}

impl ClosedChain {
    fn read(family: NetfilterProtoFamily, attributes: &[ChainAttribute]) -> Option<Self> {
        let (mut table, mut name, mut hook) = (None, None, &[][..]);
        for attribute in attributes {
            match attribute {
                ChainAttribute::Table(text) => table = Some(text.clone()),
                ChainAttribute::Name(text) => name = Some(text.clone()),
                ChainAttribute::Hook(parts) => hook = parts,
                _ => {}
            }
        }
        let is_at = |number: InetHookNumber| hook.contains(&Hook::Number(number.into()));
        let (table, name, is_input) = (table?, name?, is_at(InetHookNumber::LocalIn));
        let is_of_iptables = family == NetfilterProtoFamily::IPv4 && ["INPUT", "FORWARD"].contains(&name.as_str());
        // firewalld has the policy `accept`, and rejects in its last rule.
        let drops = attributes.contains(&ChainAttribute::Policy(POLICY_DROP)) || table == FIREWALLD;
        let is_closed = drops && !is_of_iptables && (is_input || is_at(InetHookNumber::Forward));
        is_closed.then_some(Self { family, table, name, is_input })
    }

    fn warning(&self, bridge: &str) -> String {
        let Self { family, table, name, is_input } = self;
        if table == FIREWALLD {
            return format!(
                "firewalld has no zone for the bridge, so tasks may resolve no names and reach no other machine: run \
                 `firewall-cmd --permanent --zone=trusted --add-interface={bridge} && firewall-cmd --reload`"
            );
        }
        let family = if *family == NetfilterProtoFamily::Inet { "inet" } else { "ip" };
        let insert = format!("insert rule {family} {table} {name}");
        let (effect, rules) = if *is_input {
            ("resolve no names", format!("{insert} iifname {bridge} meta l4proto {{ tcp, udp }} th dport 53 accept"))
        } else {
            let inward = format!("{insert} oifname {bridge} accept");
            ("reach no other machine", format!("{insert} iifname {bridge} accept; {inward}"))
        };
        format!(
            "the nftables chain `{family} {table} {name}` drops packets by default, so tasks may {effect}: run \
             `nft '{rules}'`, and add that to the saved ruleset"
        )
    }
}

/// Whether a rule of the chain has the interface's name. Those for firewalld's zones are in other chains of its table.
fn names_interface(chain: &ClosedChain, interface: &str) -> io::Result<bool> {
    let mut attributes = vec![RuleAttribute::Table(chain.table.clone())];
    attributes.extend((chain.table != FIREWALLD).then(|| RuleAttribute::Chain(chain.name.clone())));
    let (name, mut is_named) = ([interface.as_bytes(), &[0]].concat(), false);
    list(chain.family, NfTablesMessage::GetRule(RuleMessage { attributes }), |answer| {
        let NfTablesMessage::NewRule(rule) = answer else { return };
        for expressions in rule.attributes.iter().filter(|it| matches!(it, RuleAttribute::Expressions(_))) {
            let mut bytes = vec![0; expressions.buffer_len()];
            expressions.emit(&mut bytes);
            is_named |= bytes.windows(name.len()).any(|window| window == name);
        }
    })?;
    Ok(is_named)
}

fn list(
    family: NetfilterProtoFamily,
    question: NfTablesMessage,
    mut take: impl FnMut(NfTablesMessage),
) -> io::Result<()> {
    Netlink::netfilter()?.list(NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), question), |answer| {
        if let NetfilterMessageInner::NfTables(message) = answer.inner {
            take(message);
        }
    })
}
