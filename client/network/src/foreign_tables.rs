//! Firewalls with nftables tables of their own, such as firewalld.
//!
//! Their owners rewrite those tables, and firewalld can lock its own. So we add no rules there, but tell the operator the
//! command that lets the packets of a bridge pass.

use std::io;

use netlink_packet_core::Emitable;
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, DataAttribute, ExpressionAttribute, Expressions, Hook, Immediate, InetHookNumber,
    ListAttribute, Lookup, Meta, MetaKey, NfTablesMessage, Payload, RuleAttribute, RuleMessage, SetElementList,
    SetElementMessage, Verdict, VerdictAttribute,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netlink::Netlink;

const FIREWALLD: &str = "firewalld";
const POLICY_DROP: u32 = 0;

type Expression = ListAttribute<ExpressionAttribute>;

/// A chain that sees all incoming or forwarded packets.
struct BaseChain {
    family: NetfilterProtoFamily,
    table: String,
    name: String,
    is_input: bool,
    has_policy_drop: bool,
}

/// A warning for each firewall that drops packets by default, and has no rule that names the bridge.
pub(crate) fn warnings(bridge: &str) -> io::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for chain in base_chains()? {
        // The rules for firewalld's zones are in other chains of its table.
        let rules = rules_of(&chain, (chain.table != FIREWALLD).then_some(&chain.name))?;
        if chain.drops_by_default()? && !rules.iter().any(|rule| names_interface(rule, bridge)) {
            warnings.push(chain.warning(bridge));
        }
    }
    Ok(warnings)
}

/// The command that opens a TCP port, if a chain drops incoming packets by default and no rule of its table may admit them.
pub(crate) fn remedy_for_port(port: u16, bridge: &str) -> io::Result<Option<String>> {
    for chain in base_chains()?.into_iter().filter(|chain| chain.is_input) {
        if !chain.drops_by_default()?
            || rules_of(&chain, None)?.iter().any(|rule| may_admit(&chain, rule, port, bridge))
        {
            continue;
        }
        return Ok(Some(if chain.table == FIREWALLD {
            format!("firewall-cmd --permanent --add-port={port}/tcp && firewall-cmd --reload")
        } else {
            format!("nft insert rule {} tcp dport {port} accept", chain.path())
        }));
    }
    Ok(None)
}

/// Whether a rule names the port, or has no port and selects by source, or accepts all from an interface.
fn may_admit(chain: &BaseChain, rule: &[Expression], port: u16, bridge: &str) -> bool {
    const IPV4_SOURCE: [Payload; 2] = [Payload::Base(1), Payload::Offset(12)];
    const ACCEPT: u32 = 1;
    let mut bytes = encoded(rule);
    let (mut has_source, mut has_interface, mut accepts) = (false, false, false);
    for expression in expressions_of(rule) {
        match expression {
            Expressions::Payload(fields) => has_source |= IPV4_SOURCE.iter().all(|field| fields.contains(field)),
            Expressions::Meta(fields) => has_interface |= fields.contains(&Meta::Key(MetaKey::Iifname)),
            Expressions::Immediate(fields) => accepts |= fields.contains(&verdict(ACCEPT)),
            Expressions::Lookup(fields) => bytes.extend(elements_of(chain, fields).unwrap_or_default()),
            _ => {}
        }
    }
    // Ports are the only values with two bytes. The ends of a range are neighbours in a rule, and in a set.
    let values = bytes.windows(6).filter_map(|window| window.strip_prefix(&[6, 0, 1, 0])?.first_chunk().copied());
    let ports: Vec<_> = values.map(u16::from_be_bytes).collect();
    let is_range = !expressions_of(rule).any(|expression| matches!(expression, Expressions::Lookup(_)));
    if let ([first, last], true) = (&ports[..], is_range) {
        return (*first..=*last).contains(&port);
    }
    if !ports.is_empty() {
        // A set holds the port after the end of a range.
        return ports.contains(&port) || (!is_range && ports.contains(&port.saturating_add(1)));
    }
    has_source || (has_interface && accepts && !names_interface(rule, "lo") && !names_interface(rule, bridge))
}

fn expressions_of(rule: &[Expression]) -> impl Iterator<Item = &Expressions> {
    let parts =
        rule.iter().filter_map(|item| if let ListAttribute::Element(parts) = item { Some(parts) } else { None });
    parts.flatten().filter_map(|part| if let ExpressionAttribute::Data(data) = part { Some(data) } else { None })
}

/// The encoded elements of the set in which a rule looks a value up.
fn elements_of(chain: &BaseChain, lookup: &[Lookup]) -> io::Result<Vec<u8>> {
    let mut attributes = vec![SetElementList::Table(chain.table.clone())];
    for field in lookup {
        if let Lookup::Set(name) = field {
            attributes.push(SetElementList::Set(name.clone()));
        }
    }
    let mut bytes = Vec::new();
    list(chain.family, NfTablesMessage::GetSetElement(SetElementMessage { attributes }), |answer| {
        if let NfTablesMessage::NewSetElement(elements) = answer {
            bytes.extend(encoded(elements.attributes.as_slice()));
        }
    })?;
    Ok(bytes)
}

fn encoded(attributes: impl Emitable) -> Vec<u8> {
    let mut bytes = vec![0; attributes.buffer_len()];
    attributes.emit(&mut bytes);
    bytes
}

fn verdict(code: u32) -> Immediate {
    Immediate::Data(DataAttribute::Verdict(vec![VerdictAttribute::Code(Verdict::Other(code))]))
}

fn base_chains() -> io::Result<Vec<BaseChain>> {
    let mut chains = Vec::new();
    for family in [NetfilterProtoFamily::Inet, NetfilterProtoFamily::IPv4] {
        list(family, NfTablesMessage::GetChain(ChainMessage { attributes: Vec::new() }), |answer| {
            if let NfTablesMessage::NewChain(chain) = answer {
                chains.extend(BaseChain::read(family, &chain.attributes));
            }
        })?;
    }
    Ok(chains)
}

impl BaseChain {
    fn read(family: NetfilterProtoFamily, attributes: &[ChainAttribute]) -> Option<Self> {
        let mut table = None;
        let mut name = None;
        let mut hook = &[][..];
        for attribute in attributes {
            match attribute {
                ChainAttribute::Table(text) => table = Some(text.clone()),
                ChainAttribute::Name(text) => name = Some(text.clone()),
                ChainAttribute::Hook(parts) => hook = parts,
                _ => {}
            }
        }
        let is_at = |number: InetHookNumber| hook.contains(&Hook::Number(number.into()));
        let table = table?;
        let name = name?;
        let is_input = is_at(InetHookNumber::LocalIn);
        let is_of_iptables = family == NetfilterProtoFamily::IPv4 && ["INPUT", "FORWARD"].contains(&name.as_str());
        let has_policy_drop = attributes.contains(&ChainAttribute::Policy(POLICY_DROP));
        let is_base = !is_of_iptables && (is_input || is_at(InetHookNumber::Forward));
        is_base.then_some(Self { family, table, name, is_input, has_policy_drop })
    }

    fn drops_by_default(&self) -> io::Result<bool> {
        // firewalld has the policy `accept`, and rejects in its last rule.
        if self.has_policy_drop || self.table == FIREWALLD {
            return Ok(true);
        }
        Ok(rules_of(self, Some(&self.name))?.iter().any(|rule| refuses_all(rule)))
    }

    /// Family, table and name, as `nft` takes them.
    fn path(&self) -> String {
        let family = if self.family == NetfilterProtoFamily::Inet { "inet" } else { "ip" };
        format!("{family} {} {}", self.table, self.name)
    }

    fn warning(&self, bridge: &str) -> String {
        let Self { table, is_input, .. } = self;
        if table == FIREWALLD {
            return format!(
                "firewalld has no zone for the bridge, so tasks may resolve no names and reach no other machine: run \
                 `firewall-cmd --permanent --zone=trusted --add-interface={bridge} && firewall-cmd --reload`"
            );
        }
        let path = self.path();
        let insert = format!("insert rule {path}");
        let (effect, rules) = if *is_input {
            ("resolve no names", format!("{insert} iifname {bridge} meta l4proto {{ tcp, udp }} th dport 53 accept"))
        } else {
            let inward = format!("{insert} oifname {bridge} accept");
            ("reach no other machine", format!("{insert} iifname {bridge} accept; {inward}"))
        };
        format!(
            "the nftables chain `{path}` drops packets by default, so tasks may {effect}: run \
             `nft '{rules}'`, and add that to the saved ruleset"
        )
    }
}

/// The expressions of each rule in the table of `chain`: those of the chain `name`, or all.
fn rules_of(chain: &BaseChain, name: Option<&String>) -> io::Result<Vec<Vec<Expression>>> {
    let mut attributes = vec![RuleAttribute::Table(chain.table.clone())];
    attributes.extend(name.cloned().map(RuleAttribute::Chain));
    let mut rules = Vec::new();
    list(chain.family, NfTablesMessage::GetRule(RuleMessage { attributes }), |answer| {
        let NfTablesMessage::NewRule(rule) = answer else { return };
        for attribute in rule.attributes {
            if let RuleAttribute::Expressions(expressions) = attribute {
                rules.push(expressions);
            }
        }
    })?;
    Ok(rules)
}

fn names_interface(rule: &[Expression], interface: &str) -> bool {
    let name = [interface.as_bytes(), &[0]].concat();
    encoded(rule).windows(name.len()).any(|window| window == name)
}

/// Whether a rule has no condition, and rejects or drops.
fn refuses_all(rule: &[Expression]) -> bool {
    let drop = verdict(POLICY_DROP);
    for expression in rule {
        let ListAttribute::Element(parts) = expression else { continue };
        for part in parts {
            match part {
                ExpressionAttribute::Name(name) if name == "reject" => return true,
                ExpressionAttribute::Name(name) if !["counter", "log", "immediate"].contains(&name.as_str()) => {
                    return false;
                }
                ExpressionAttribute::Data(Expressions::Immediate(fields)) => return fields.contains(&drop),
                _ => {}
            }
        }
    }
    false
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
