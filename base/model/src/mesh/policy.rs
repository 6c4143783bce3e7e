//! The decision about a call. The caller's node, the callee's node and `intention check` all use this one function.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::identity::MeshIdentity;
use super::intention::{Intention, IntentionAction, MeshName};
use super::standalone::ServiceSelector;

/// The rules for calls to some groups of one namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshPolicy {
    pub intentions: Vec<Intention>,
    pub isolates_namespaces: bool,
    /// The standalone services that the intentions name. Each is a further name of the allocations that it selects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selectors: Vec<(String, ServiceSelector)>,
}

/// A decision with its reason. It is shown as a phrase that begins with `allowed` or `denied`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict<'a> {
    ByIntention(&'a Intention),
    AllowedByDefault,
    OutsideOfScopes,
    OtherNamespace,
}

impl MeshPolicy {
    /// Decides about a call to `port`, at which the callee's task listens. With port 0, intentions with ports do not apply.
    pub fn decide(&self, caller: &MeshIdentity, callee: &MeshIdentity, port: u16) -> Verdict<'_> {
        let applies = |intention: &&Intention| {
            matches(&intention.source, caller)
                && matches(&intention.destination, callee)
                && (intention.ports.is_empty() || intention.ports.contains(&port))
        };
        match self.intentions.iter().filter(applies).max_by_key(|intention| intention.precedence()) {
            Some(intention) => Verdict::ByIntention(intention),
            None if caller.is_ingress() => Verdict::AllowedByDefault,
            None if callee.is_scoped && !caller.is_in_scope(&callee.namespace, &callee.scopes) => {
                Verdict::OutsideOfScopes
            }
            None if self.isolates_namespaces && caller.namespace != callee.namespace => Verdict::OtherNamespace,
            None => Verdict::AllowedByDefault,
        }
    }
}

impl Intention {
    /// Of the intentions that apply to a call, the highest decides.
    pub fn precedence(&self) -> impl Ord + use<> {
        let is_exact = |name: &String| name != MeshName::ANY;
        let names = [&self.destination.name, &self.source.name, &self.source.namespace].map(is_exact);
        (names, !self.ports.is_empty(), self.action == IntentionAction::Deny)
    }
}

fn matches(pattern: &MeshName, identity: &MeshIdentity) -> bool {
    (pattern.namespace == MeshName::ANY || pattern.namespace == identity.namespace)
        && (pattern.name == MeshName::ANY || identity.has_name(&pattern.name))
}

impl Verdict<'_> {
    /// Of the verdicts of the parts of a policy, the highest decides.
    pub fn precedence(&self) -> impl Ord + use<> {
        let by_intention = if let Self::ByIntention(intention) = self { Some(intention.precedence()) } else { None };
        (by_intention, !self.is_allowed())
    }

    pub fn is_allowed(self) -> bool {
        match self {
            Self::ByIntention(intention) => intention.action == IntentionAction::Allow,
            Self::AllowedByDefault => true,
            Self::OutsideOfScopes | Self::OtherNamespace => false,
        }
    }

    /// The phrase, if the call is denied.
    pub fn denial(self) -> Option<String> {
        (!self.is_allowed()).then(|| self.to_string())
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_allowed() { "allowed" } else { "denied" })?;
        match self {
            Self::ByIntention(intention) => write!(f, " by the intention {intention}"),
            Self::AllowedByDefault => f.write_str(", because no intention applies"),
            Self::OutsideOfScopes => {
                f.write_str(", because the caller is in none of the callee's scopes (`orch_scope`)")
            }
            Self::OtherNamespace => f.write_str(", because no intention allows this call from another namespace"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(namespace: &str, service: &str) -> MeshIdentity {
        let services = vec![service.to_owned()];
        MeshIdentity { namespace: namespace.into(), job: format!("{service}-job"), services, ..MeshIdentity::default() }
    }

    /// Each rule is `ACTION SOURCE DESTINATION [PORT]`.
    fn policy(rules: &[&str]) -> MeshPolicy {
        let read = |rule: &&str| {
            let words: Vec<_> = rule.split(' ').collect();
            let action = if words[0] == "allow" { IntentionAction::Allow } else { IntentionAction::Deny };
            let ports = words[3..].iter().map(|port| port.parse().unwrap()).collect();
            let source = MeshName::source(words[1], "shop");
            Intention { ports, ..Intention::new(action, source, MeshName::destination(words[2], "shop")) }
        };
        MeshPolicy { intentions: rules.iter().map(read).collect(), isolates_namespaces: true, selectors: Vec::new() }
    }

    #[test]
    fn the_more_exact_destination_wins_then_the_source_then_ports_then_deny() {
        for (winner, loser) in [
            ("allow * db", "deny web * 5432"),
            ("allow shop/* db", "deny * db 5432"),
            ("allow web db", "deny shop/* db 5432"),
            ("allow web db 5432", "deny web db"),
            ("deny job:web-job job:db-job", "allow web db"),
            ("deny * *", "allow web db 80"),
            ("deny * *", "allow bank/web db"),
        ] {
            for rules in [[winner, loser], [loser, winner]] {
                let is_allowed = policy(&rules).decide(&group("shop", "web"), &group("shop", "db"), 5432).is_allowed();
                assert_eq!(is_allowed, winner.starts_with("allow"), "{rules:?}");
            }
        }
    }

    #[test]
    fn another_namespace_needs_an_intention_only_under_access_control() {
        let stranger = group("bank", "web");
        let db = group("shop", "db");
        assert!(MeshPolicy::default().decide(&stranger, &db, 1).is_allowed());
        assert_eq!(policy(&["allow web db"]).decide(&stranger, &db, 1), Verdict::OtherNamespace);
        assert!(policy(&["allow bank/web db"]).decide(&stranger, &db, 1).is_allowed());
    }

    #[test]
    fn a_scoped_group_admits_its_scopes_and_the_ingress() {
        let scoped = |namespace, scope: &str| MeshIdentity {
            scopes: [scope.into()].into(),
            is_scoped: true,
            ..group(namespace, "db")
        };
        let db = scoped("shop", "a");
        let callers = [scoped("shop", "a"), MeshIdentity::ingress(), scoped("shop", "b"), scoped("bank", "a")];
        assert_eq!(
            callers.map(|caller| MeshPolicy::default().decide(&caller, &db, 1).is_allowed()),
            [true, true, false, false]
        );
        assert!(!policy(&["deny * db"]).decide(&MeshIdentity::ingress(), &db, 1).is_allowed());
    }
}
