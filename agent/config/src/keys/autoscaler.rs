//! Keys of the `autoscaler` and `apm` blocks.

use super::{BlockLabel, Key, Kind, Section, SectionContents, keys, supported};

const AUTOSCALER: &[Key] = &[supported(
    "enabled",
    Kind::Bool,
    "Whether the leader follows the [scaling policies](autoscaling.md) of jobs and node pools; set it alike on all servers; default `true`",
)];

const POOL: &[Key] = &[
    supported(
        "min",
        Kind::Int,
        "The fewest nodes of the [scaled pool](node-scaling.md) that the label names; default 0",
    ),
    supported("max", Kind::Int, "The most nodes; required"),
    supported("idle_after", Kind::Duration, "How long a node must be spare before it is drained; default `10m`"),
    supported(
        "join_timeout",
        Kind::Duration,
        "How long nodes may take to join or leave before the request is repeated; default `10m`",
    ),
    supported("drain_timeout", Kind::Duration, "How long a drain may take before it is cancelled; default `15m`"),
];

const TARGET: &[Key] = &[
    supported("url", Kind::Text, "For the label `webhook`: the URL that gets each size as a `POST`"),
    supported("headers", Kind::Map, "Headers of those requests, such as `Authorization`"),
    supported("ca_cert", Kind::Text, "File with the CAs of the webhook's certificate; default: those of the system"),
    supported("command", Kind::Text, "For the label `command`: the program that the leader runs for each size"),
    supported("args", Kind::List, "Its arguments"),
    supported("timeout", Kind::Duration, "How long the webhook or program may take; default `1m`"),
];

const APM: &[Key] = &[
    supported("driver", Kind::Text, "Kind of the source; only `prometheus`, which is the default"),
    supported(
        "config",
        Kind::Map,
        "`address` (required), `basic_auth_user`, `basic_auth_password`, `header_NAME`, `ca_cert` and `skip_verify`",
    ),
];

pub(super) const SECTIONS: &[Section] = &[
    keys("autoscaler", AUTOSCALER),
    Section { path: "autoscaler.pool", label: BlockLabel::Name, contents: SectionContents::Keys(POOL) },
    Section { path: "autoscaler.pool.target", label: BlockLabel::Name, contents: SectionContents::Keys(TARGET) },
    Section { path: "apm", label: BlockLabel::Name, contents: SectionContents::Keys(APM) },
];
