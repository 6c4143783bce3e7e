//! Blocks of features that do not exist yet.

use super::{BlockLabel, Section, SectionContents, unbuilt};

const RPC: &[&str] = &[
    "accept_backlog",
    "keep_alive_interval",
    "connection_write_timeout",
    "stream_open_timeout",
    "stream_close_timeout",
    "dial_timeout",
];
const REPORTING: &[&str] =
    &["license", "address", "export_interval", "snapshot_retention_time", "disable_product_usage_reporting"];

pub(super) const SECTIONS: &[Section] = &[
    Section {
        path: "sentinel",
        label: BlockLabel::None,
        contents: SectionContents::Refused(
            "policies are not supported yet, so nothing would be enforced: remove the block",
        ),
    },
    unbuilt("rpc", BlockLabel::None, "the timeouts of connections between agents are fixed", RPC),
    unbuilt("reporting", BlockLabel::None, "no usage data is reported", REPORTING),
    unbuilt("eventlog", BlockLabel::None, "the Windows event log is not supported", &["enabled", "level"]),
    unbuilt(
        "server.plan_rejection_tracker",
        BlockLabel::None,
        "schedulers apply the same checks as the state, so a node cannot cause rejections repeatedly",
        &["enabled", "node_threshold", "node_window"],
    ),
    unbuilt(
        "server.raft_logstore",
        BlockLabel::None,
        "the Raft log has its own format",
        &["backend", "boltdb", "wal", "disable_log_cache", "verification"],
    ),
    unbuilt("server.raft_boltdb", BlockLabel::None, "the Raft log has its own format", &["no_freelist_sync"]),
    unbuilt(
        "client.users",
        BlockLabel::None,
        "no driver uses dynamic users yet",
        &["dynamic_user_min", "dynamic_user_max"],
    ),
    unbuilt(
        "client.fingerprint",
        BlockLabel::Name,
        "fingerprinting of clouds is not supported yet",
        &["retry_attempts", "retry_interval", "exit_on_failure"],
    ),
];
