//! Commands and flags of Nomad, Nomad Pack and Compose that have no meaning here. Scripts may still contain them.

const RAFT_FILES: &str =
    "the Raft log has another format here; `orch operator snapshot inspect` shows what a backup holds";
const GOSSIP: &str = "servers do not gossip, and `orch tls ca rotate` replaces the key that secures their connections";

/// Commands, with the reason why each fails.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("license", "orch needs no licence key"),
    ("node identity", "nodes have certificates instead, which they renew by themselves"),
    ("operator client-state", "a client's state has another format here; `orch alloc status` works without a server"),
    ("operator gossip keyring install", GOSSIP),
    ("operator gossip keyring list", GOSSIP),
    ("operator gossip keyring remove", GOSSIP),
    ("operator gossip keyring use", GOSSIP),
    ("operator raft info", RAFT_FILES),
    ("operator raft logs", RAFT_FILES),
    ("operator raft migrate-backend", RAFT_FILES),
    ("operator raft state", RAFT_FILES),
    ("operator utilization", "orch reports no usage for licences"),
    ("pack fmt", "`orch pack render` lays out the jobs, but nothing lays out templates"),
    ("pack generate pack", "copy `examples/pack` of orch's repository instead"),
    ("pack generate registry", "a registry is any git repository with a folder `packs`"),
    ("sentinel", "orch has no Sentinel; namespaces, quotas and ACL policies limit jobs"),
    ("windows", "orch runs on Linux only"),
];

/// Flags that are accepted and dropped: their names, why they have no effect, and the commands. A name with a value ends
/// with `=`.
pub(super) const FLAGS: &[(&str, &str, &[&str])] = &[
    ("auth-method=", "a rule keeps its auth method", &["acl binding-rule update"]),
    (
        "consul-ca-cert= consul-ca-path= consul-client-cert= consul-client-key= consul-http-addr= consul-token= \
         consul-token-file= vault-address= vault-ca-cert= vault-ca-path= vault-client-cert= vault-client-key= vault-token=",
        "the archive has nothing of Consul or Vault",
        &["operator debug"],
    ),
    ("consul-token= vault-token=", "tasks log in with their own identities", &["pack run"]),
    ("detach", "the command does not wait", &["volume create"]),
    (
        "disable-upgrade-migration redundancy-zone-tag= upgrade-version-tag=",
        "all servers vote",
        &["operator autopilot set-config"],
    ),
    ("event-index= event-topic=", "events have job specifications, which may hold secrets", &["operator debug"]),
    ("eventlog eventlog-level=", "they are for Windows", &["agent"]),
    ("i interactive", "the command always gets the input", &["compose exec"]),
    (
        "parser-v1",
        "the syntax of a pack is recognised",
        &["pack destroy", "pack generate var-file", "pack info", "pack plan", "pack render", "pack run", "pack stop"],
    ),
    ("pprof-interval=", "the archive has one profile of each agent", &["operator debug"]),
    (
        "policy-override",
        "there are no Sentinel policies",
        &[
            "job plan",
            "job run",
            "pack plan",
            "pack run",
            "plan",
            "recommendation apply",
            "run",
            "volume create",
            "volume register",
        ],
    ),
    ("rollback", "all jobs are checked before the first is registered", &["pack run"]),
    ("T no-tty no-TTY", "the command gets no terminal", &["compose run"]),
    ("rm", "the container is always removed", &["compose run"]),
    (
        "verbose",
        "the command has nothing more to show",
        &[
            "alloc fs",
            "alloc logs",
            "alloc pause",
            "alloc restart",
            "alloc signal",
            "fs",
            "logs",
            "operator debug",
            "setup vault",
            "var put",
            "volume create",
            "volume snapshot create",
            "volume snapshot list",
        ],
    ),
    ("y", "the command asks no question", &["volume claim delete"]),
    ("y auto-approve", "the command asks no question", &["pack destroy", "pack plan", "pack run", "pack stop"]),
];

/// Why `command`, without the program's name, does not exist here.
pub(super) fn reason(command: &str) -> Option<&'static str> {
    COMMANDS.iter().find(|(name, _)| *name == command).map(|(_, reason)| *reason)
}

/// Whether a dropped flag takes a value; `None` if `command` does not drop it.
pub(super) fn dropped_takes_value(command: &str, flag: &str) -> Option<bool> {
    let mut names =
        FLAGS.iter().filter(|(.., commands)| commands.contains(&command)).flat_map(|entry| entry.0.split(' '));
    names.find(|name| name.trim_end_matches('=') == flag).map(|name| name.ends_with('='))
}
