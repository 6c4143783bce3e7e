//! Keys of the `autoscaler` and `apm` blocks.

use super::{BlockLabel, Key, Kind, Section, SectionContents, keys, supported};

const AUTOSCALER: &[Key] = &[supported(
    "enabled",
    Kind::Bool,
    "Whether the leader follows the [scaling policies](autoscaling.md) of jobs; set it alike on all servers; default `true`",
)];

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
    Section { path: "apm", label: BlockLabel::Name, contents: SectionContents::Keys(APM) },
];
