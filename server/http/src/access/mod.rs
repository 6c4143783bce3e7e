//! Access control: what a route requires, who sends a request, and whether the two agree.
//!
//! The router authorises each request before its handler runs. A handler that learns of another namespace, from a body or a
//! record, asks again by [`Call::permit`](crate::call::Call::permit); lists ask for each item.
//!
//! A command about a namespace that was not checked is refused, and so is the response to a request whose body names
//! one.
//!
//! Servers find a token in their state by the hash of its secret. Client agents ask a server, and remember the answer
//! for a while. A forwarded request carries its caller's token, and each server on its way checks that token. A
//! long-running response is checked again when a record of access control changes, and ends when its permission does.

use std::fmt;

use orch_acl::{
    Acl, Capability as _, Level, NamespaceCapability, NodePoolCapability, OperatorCapability, VariableCapability,
};
use orch_model::error_code::ErrorCode;
use orch_model::region::RegionDescription;
use orch_model::{Namespace, NodeId};
use orch_state::Command;
use orch_state::commands::Subject;

pub(crate) mod action;
mod attribution;
mod authorise;
mod caller;
mod lease;
mod object;
mod private;
mod remote;
mod resolve;
mod workload;

pub(crate) use attribution::Attribution;
pub(crate) use authorise::authorise;
pub(crate) use caller::{Caller, KnownCaller};
pub(crate) use lease::Lease;
pub(crate) use object::Object;
pub use resolve::hash_of;
pub(crate) use resolve::{Door, Resolver};

use crate::error::{Error, Kind};

/// What a route requires, in the terms of Nomad's policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Nothing. Tokens are not even looked at.
    Anyone,
    /// Nothing, but a token that is sent must be valid. The handler answers about the caller.
    Caller,
    /// Any valid token. The handler answers about what belongs to it.
    Token,
    /// The identity of a task. Lists show all namespaces.
    Task,
    /// Any one of these capabilities in the namespace of the request. Lists over all namespaces show those where it is granted.
    Namespace(&'static [NamespaceCapability]),
    /// Any one of these capabilities in the namespace that the body names. The handler learns it, and must call
    /// [`Call::permit`](crate::call::Call::permit) before it answers.
    Body(&'static [NamespaceCapability]),
    /// Any one of these capabilities in the namespace of the record that the path names.
    Object(Object, &'static [NamespaceCapability]),
    /// Any capability in the namespace that the path names. Lists show the namespaces for which that holds.
    KnownNamespace,
    /// A capability for the variable that the path names. Lists show the variables for which it is granted.
    Variable(VariableCapability),
    /// The secret of the node that asks. The handler checks it, and that the node runs the allocation in the path.
    NodeSecret,
    /// A capability for the node pool that the path or the body names. Lists show the pools for which it is granted.
    NodePool(NodePoolCapability),
    Node(Level),
    Agent(Level),
    Operator(Level),
    Quota(Level),
    Plugin(Level),
    Operation(OperatorCapability),
    /// All of these.
    All(&'static [Self]),
    /// Any one of these.
    Any(&'static [Self]),
    /// `read-fs` in the namespace of the allocation that the path names; also granted to the node that runs its replacement.
    AllocData,
    /// A management token.
    Management,
    /// A connection between agents. Users cannot reach the route.
    Agents,
}

impl Access {
    pub(crate) const READ_JOB: Self = Self::Namespace(&[NamespaceCapability::ReadJob]);

    /// Access to the allocation that the path names.
    pub(crate) const fn alloc(any: &'static [NamespaceCapability]) -> Self {
        Self::Object(Object::Alloc, any)
    }

    /// Whether `caller` has what is required for `target`.
    pub(crate) fn permits(self, caller: &Caller, target: &Target) -> bool {
        let acl = caller.acl();
        match self {
            Self::Anyone | Self::Caller | Self::NodeSecret => true,
            Self::Variable(capability) => match &target.namespace {
                Some(namespace) if !target.name.is_empty() => {
                    acl.allows_variable(namespace.as_str(), &target.name, capability)
                }
                Some(_) | None => acl.allows_some_variable(capability),
            },
            Self::Token => caller.has_token(),
            Self::Task => caller.workload().is_some(),
            Self::Namespace(any) | Self::Body(any) | Self::Object(_, any) => match &target.namespace {
                Some(namespace) => acl.allows(namespace.as_str(), any),
                None => acl.allows_somewhere(any),
            },
            Self::AllocData => {
                let is_replaced_there = target.successor.is_some() && target.successor == caller.node();
                is_replaced_there || Self::alloc(&[NamespaceCapability::ReadFs]).permits(caller, target)
            }
            Self::KnownNamespace if target.name.is_empty() => acl.knows_some_namespace(),
            Self::KnownNamespace => acl.knows_namespace(&target.name),
            Self::NodePool(capability) if target.name.is_empty() => acl.allows_some_node_pool(capability),
            Self::NodePool(capability) => acl.allows_node_pool(&target.name, capability),
            Self::Node(level) => acl.allows_node(level) || caller.operates_node(&target.name),
            Self::Agent(level) => acl.allows_agent(level),
            Self::Operator(level) => acl.allows_operator(level),
            Self::Quota(level) => acl.allows_quota(level),
            Self::Plugin(level) => acl.allows_plugin(level),
            Self::Operation(capability) => acl.allows_operation(capability),
            Self::All(all) => all.iter().all(|access| access.permits(caller, target)),
            Self::Any(any) => any.iter().any(|access| access.permits(caller, target)),
            Self::Management => acl.is_management(),
            Self::Agents => caller.is_agent(),
        }
    }

    /// Whether lists show `caller` the items of all namespaces, whatever its policies grant.
    pub(crate) fn shows_all_to(self, caller: &Caller) -> bool {
        matches!(self, Self::Any(any) if any.contains(&Self::Task)) && caller.workload().is_some()
    }

    /// The capabilities that items of a list must grant in their namespace; empty if the route has none.
    pub(crate) fn item_capabilities(self) -> &'static [NamespaceCapability] {
        match self {
            Self::Namespace(any) | Self::Body(any) | Self::Object(_, any) => any,
            Self::AllocData => &[NamespaceCapability::ReadFs],
            Self::All(several) | Self::Any(several) => {
                several.iter().map(|access| access.item_capabilities()).find(|any| !any.is_empty()).unwrap_or_default()
            }
            Self::Anyone
            | Self::Caller
            | Self::Token
            | Self::Task
            | Self::Variable(_)
            | Self::NodeSecret
            | Self::KnownNamespace
            | Self::NodePool(_)
            | Self::Node(_)
            | Self::Agent(_)
            | Self::Operator(_)
            | Self::Quota(_)
            | Self::Plugin(_)
            | Self::Operation(_)
            | Self::Management
            | Self::Agents => &[],
        }
    }

    /// Whether the namespace that counts is known only once the handler has read the body.
    pub(crate) fn is_named_in_body(self) -> bool {
        match self {
            Self::All(all) => all.iter().any(|access| access.is_named_in_body()),
            other => matches!(other, Self::Body(_)),
        }
    }

    /// The kind of the record whose namespace counts, if the path names one.
    pub(crate) fn object(self) -> Option<Object> {
        match self {
            Self::Object(kind, _) => Some(kind),
            Self::AllocData => Some(Object::Alloc),
            _ => None,
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |several: &[Self], word: &str| several.iter().map(Self::to_string).collect::<Vec<_>>().join(word);
        match self {
            Self::Anyone | Self::Caller => f.write_str("none"),
            Self::Token => f.write_str("any token"),
            Self::Task => f.write_str("the identity of a task"),
            Self::AllocData => f.write_str("namespace:read-fs"),
            Self::Namespace(any) | Self::Body(any) | Self::Object(_, any) => {
                let any: Vec<_> = any.iter().map(|capability| format!("namespace:{}", capability.name())).collect();
                f.write_str(&any.join(" or "))
            }
            Self::Variable(capability) => write!(f, "variables:{}", capability.name()),
            Self::NodeSecret => f.write_str("the secret of the node that asks"),
            Self::KnownNamespace => f.write_str("any capability in the namespace"),
            Self::NodePool(capability) => write!(f, "node_pool:{}", capability.name()),
            Self::Node(level) => write!(f, "node:{}", level.name()),
            Self::Agent(level) => write!(f, "agent:{}", level.name()),
            Self::Quota(level) => write!(f, "quota:{}", level.name()),
            Self::Plugin(level) => write!(f, "plugin:{}", level.name()),
            Self::Operator(level) => write!(f, "operator:{}", level.name()),
            Self::Operation(capability) => write!(f, "operator:{}", capability.name()),
            Self::All(all) => f.write_str(&join(all, " and ")),
            Self::Any(any) => f.write_str(&join(any, " or ")),
            Self::Management => f.write_str("management"),
            Self::Agents => f.write_str("a connection between agents"),
        }
    }
}

/// The namespace, name or node against which a request is authorised.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// `None` stands for all namespaces, and for a record that does not exist.
    pub(crate) namespace: Option<Namespace>,
    /// The namespace or node pool that the path names, or "".
    pub(crate) name: String,
    /// The node that runs the replacement of the allocation.
    pub(crate) successor: Option<NodeId>,
}

impl Target {
    pub(crate) fn in_namespace(namespace: &Namespace) -> Self {
        Self { namespace: Some(namespace.clone()), ..Self::default() }
    }

    /// The namespace or node pool that a command names.
    pub(crate) fn named_by(command: &Command) -> Option<Self> {
        match command.subject() {
            Subject::Namespace(namespace) => Some(Self::in_namespace(namespace)),
            Subject::Variable(namespace, path) => Some(Self { name: path.to_owned(), ..Self::in_namespace(namespace) }),
            Subject::NodePool(name) => Some(Self { name: name.to_owned(), ..Self::default() }),
            Subject::Record | Subject::Cluster => None,
        }
    }
}

/// Fails unless the caller may have work passed on to `region`, as a request or as a rollout.
///
/// In a region that checks no tokens, everyone who reaches this agent could otherwise do everything.
pub(crate) fn permit_region(acl: &Acl, region: &RegionDescription) -> Result<(), Error> {
    if !region.is_open || acl.is_management() {
        return Ok(());
    }
    let message =
        format!("Permission denied: region {:?} checks no tokens, so it takes a management token", region.name);
    Err(Error::new(Kind::Forbidden, message))
}

/// The error for a request that is not authorised. Clients match on the text.
pub(crate) fn denied() -> Error {
    Error::new(Kind::Forbidden, "Permission denied").with_code(ErrorCode::PermissionDenied)
}

/// Like [`denied`]. A caller with a valid token also learns what it lacks, which depends only on the route.
pub(crate) fn lacking(access: Access, caller: &Caller) -> Error {
    if matches!(access, Access::Agents | Access::Task | Access::NodeSecret) {
        return denied();
    }
    lacking_right(&access, caller)
}

/// Like [`lacking`], for a right that no route can require.
pub(crate) fn lacking_right(right: &dyn fmt::Display, caller: &Caller) -> Error {
    if !caller.has_token() {
        return denied();
    }
    Error::new(Kind::Forbidden, format!("Permission denied: the token lacks {right}"))
        .with_code(ErrorCode::PermissionDenied)
}
