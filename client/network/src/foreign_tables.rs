//! Firewalls with nftables tables of their own, such as firewalld.
//!
//! Their owners rewrite those tables, and firewalld can lock its own. So we add no rules there, but tell the operator the
//! command that lets the packets of a bridge pass.

use std::io;

use netlink_packet_core::Emitable as _;
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, DataAttribute, ExpressionAttribute, Expressions, Hook, Immediate, InetHookNumber,
    ListAttribute, NfTablesMessage, RuleAttribute, RuleMessage, Verdict, VerdictAttribute,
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
        let rules = rules_of(&chain)?;
        // firewalld has the policy `accept`, and rejects in its last rule.
        let drops = chain.has_policy_drop || chain.table == FIREWALLD || rules.iter().any(|rule| refuses_all(rule));
        if drops && !rules.iter().any(|rule| names_interface(rule, bridge)) {
            warnings.push(chain.warning(bridge));
        }
    }
    Ok(warnings)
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

    fn warning(&self, bridge: &str) -> String {
        let Self { family, table, name, is_input, .. } = self;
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

/// The expressions of each rule of the chain. The rules for firewalld's zones are in other chains of its table.
fn rules_of(chain: &BaseChain) -> io::Result<Vec<Vec<Expression>>> {
    let mut attributes = vec![RuleAttribute::Table(chain.table.clone())];
    attributes.extend((chain.table != FIREWALLD).then(|| RuleAttribute::Chain(chain.name.clone())));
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
    let mut bytes = vec![0; rule.buffer_len()];
    rule.emit(&mut bytes);
    bytes.windows(name.len()).any(|window| window == name)
}

/// Whether a rule has no condition, and rejects or drops.
fn refuses_all(rule: &[Expression]) -> bool {
    let drop = Immediate::Data(DataAttribute::Verdict(vec![VerdictAttribute::Code(Verdict::Other(POLICY_DROP))]));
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
