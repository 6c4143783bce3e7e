//! The query parameters that routes declare, for the description of the API.

/// A query parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Param {
    pub(crate) name: &'static str,
    /// Its JSON type.
    pub(crate) kind: &'static str,
    pub(crate) about: &'static str,
}

/// A parameter with a text as its value.
pub(crate) const fn text(name: &'static str, about: &'static str) -> Param {
    Param { name, kind: "string", about }
}

/// A parameter that is `true` or `false`.
pub(crate) const fn flag(name: &'static str, about: &'static str) -> Param {
    Param { name, kind: "boolean", about }
}

/// A parameter that is a whole number.
pub(crate) const fn number(name: &'static str, about: &'static str) -> Param {
    Param { name, kind: "integer", about }
}

/// Parameters that every route accepts.
pub(crate) const COMMON: [Param; 2] = [
    text("region", "A joined region that is to answer; default: that of the agent"),
    flag("pretty", "Indent the JSON of the response"),
];

/// Parameter of routes that require a capability in a namespace.
pub(crate) const NAMESPACE: Param = text("namespace", "Namespace of the request; default: `default`");

/// Parameter of reads that cannot wait for a change.
pub(crate) const STALE: Param = flag("stale", "Answer from this server's own state, even without a leader");

/// Parameters of reads of the replicated state.
pub(crate) const BLOCKING: [Param; 3] = [
    STALE,
    number("index", "Wait until the state is newer than this index (`X-Nomad-Index` of an earlier response)"),
    text("wait", "Maximum time to wait, such as `30s`; default: 5 minutes"),
];

pub(crate) const PREFIX: Param = text("prefix", "Only items whose ID starts with this");
pub(crate) const FILTER: Param =
    text("filter", "Only items that this expression matches, such as `Status == \"running\"`");

/// Further parameters of lists.
pub(crate) const PAGING: [Param; 5] = [
    PREFIX,
    FILTER,
    number("per_page", "Number of items in a page; default: all"),
    text("next_token", "First item of the page: `X-Nomad-NextToken` of the previous page"),
    flag("reverse", "Reverse the order"),
];

/// Whether `name` is one of a route's `own` parameters, or a common one.
pub(crate) fn is_declared(own: &[Param], name: &str) -> bool {
    let common = [&COMMON[..], &BLOCKING, &PAGING, &[NAMESPACE]];
    common.into_iter().flatten().chain(own).any(|param| param.name == name)
}
