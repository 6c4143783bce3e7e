//! Keys of the `server` block.

use super::{Kind, Section, ignored, keys, redundant, refused, supported};

const DETECTION: &str = "failure detection does not depend on the size of the cluster: only `heartbeat_grace` sets how long \
                         a node may be silent";
const ENTERPRISE: &str = "this feature is not supported yet";
const RAFT_LOG: &str = "the Raft log has its own format and keeps trailing entries by bytes";
const NO_SUCH_OBJECTS: &str = "claims and plugins are derived from allocations, so there is no garbage to collect";
const KEEPS_TRYING: &str = "servers retry without limit";
const JOINED: &str = "Added to `retry_join` in `server_join`";
const EVENTS: &str = "the event stream is always there, and needs no buffer";

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "server",
        &[
            supported("enabled", Kind::Bool, "Run a server; default `false`, with `-dev` `true`"),
            supported(
                "bootstrap_expect",
                Kind::Int,
                "Number of new servers that form a cluster; default `0`, to join an existing one, with `-dev` `1`",
            ),
            supported(
                "authoritative_region",
                Kind::Text,
                "The joined region whose policies, global tokens and namespaces this one replicates, with `acl.replication_token`; default: none",
            ),
            supported(
                "data_dir",
                Kind::Text,
                "Directory of the server, an absolute path; default `server` in the agent's `data_dir`",
            ),
            supported("gitops_no_proxy", Kind::List, "Hosts and domains that sources reach without `gitops_proxy`"),
            supported(
                "gitops_proxy",
                Kind::Text,
                "[Proxy](gitops.md#behind-a-proxy) for sources over HTTP and HTTPS, such as `http://proxy.example.com:3128`; default none",
            ),
            supported(
                "gitops_urls",
                Kind::List,
                "Under access control, the URLs below which other tokens than management tokens may have [sources](gitops.md#access-control); default none",
            ),
            supported(
                "ingress_pools",
                Kind::List,
                "Node pools whose nodes get the [certificates](ingress.md#certificates) for services; default all",
            ),
            redundant("protocol_version", Kind::Int),
            redundant("raft_protocol", Kind::Int),
            supported(
                "raft_multiplier",
                Kind::Int,
                "Factor for the timeouts of Raft on slow networks, 1 to 10; default `1`",
            ),
            supported(
                "num_schedulers",
                Kind::Int,
                "Number of evaluations that the leader processes at a time; default one per core",
            ),
            ignored("enabled_schedulers", Kind::List, "all schedulers run on the leader"),
            supported(
                "node_gc_threshold",
                Kind::Duration,
                "Time after which a node that is down is removed; default `24h`",
            ),
            supported("job_gc_interval", Kind::Duration, "Interval of garbage collection; default `5m`"),
            supported(
                "job_gc_threshold",
                Kind::Duration,
                "Time after which a stopped job or an ended batch job is removed; default `4h`",
            ),
            supported(
                "eval_gc_threshold",
                Kind::Duration,
                "Time after which ended evaluations and allocations are removed; default `1h`",
            ),
            supported("batch_eval_gc_threshold", Kind::Duration, "The same for those of batch jobs; default `24h`"),
            supported(
                "deployment_gc_threshold",
                Kind::Duration,
                "Time after which an ended deployment is removed; default `1h`",
            ),
            ignored("csi_volume_claim_gc_interval", Kind::Duration, NO_SUCH_OBJECTS),
            ignored("csi_volume_claim_gc_threshold", Kind::Duration, NO_SUCH_OBJECTS),
            ignored("csi_plugin_gc_threshold", Kind::Duration, NO_SUCH_OBJECTS),
            supported(
                "acl_token_gc_threshold",
                Kind::Duration,
                "Time after which an expired ACL token is removed; default `1h`",
            ),
            ignored("root_key_gc_interval", Kind::Duration, "it is `job_gc_interval`"),
            supported(
                "root_key_gc_threshold",
                Kind::Duration,
                "Time after which a replaced root key is removed if it encrypts nothing; default `1h`",
            ),
            supported(
                "root_key_rotation_threshold",
                Kind::Duration,
                "Age at which the active root key is replaced; default `720h`",
            ),
            supported(
                "heartbeat_grace",
                Kind::Duration,
                "Time without a heartbeat after which a node is down; default `10s`, at least `1s`",
            ),
            supported(
                "csi_force_detach_after",
                Kind::Duration,
                "Time after which the storage is asked to take a CSI volume from a node that is down; default `30s`",
            ),
            ignored("min_heartbeat_ttl", Kind::Duration, DETECTION),
            ignored("max_heartbeats_per_second", Kind::Float, DETECTION),
            ignored("failover_heartbeat_ttl", Kind::Duration, DETECTION),
            supported("start_join", Kind::List, JOINED),
            supported("retry_join", Kind::List, JOINED),
            supported("retry_interval", Kind::Duration, "Time between attempts to join; the one in `server_join` wins"),
            ignored("retry_max", Kind::Int, KEEPS_TRYING),
            ignored("rejoin_after_leave", Kind::Bool, "a server that left always joins again when it is started"),
            refused(
                "non_voting_server",
                Kind::Bool,
                "non-voting servers are not supported yet, so this server would get a vote: remove the key",
            ),
            ignored("redundancy_zone", Kind::Text, ENTERPRISE),
            ignored("upgrade_version", Kind::Text, ENTERPRISE),
            ignored("license_path", Kind::Text, "orch needs no licence file"),
            supported(
                "encrypt",
                Kind::Text,
                "Secret by which new servers recognise each other, the same on all: 16, 24 or 32 bytes in base64. Several \
                 servers need it to form a cluster, unless that is open",
            ),
            ignored("plan_apply_pipeline", Kind::Int, "plans are always pipelined"),
            ignored("enable_event_broker", Kind::Bool, EVENTS),
            ignored("event_buffer_size", Kind::Int, EVENTS),
            ignored("deploy_query_rate_limit", Kind::Float, "deployments are watched without queries"),
            supported(
                "raft_snapshot_threshold",
                Kind::Int,
                "Number of log entries after which a snapshot is written; default `8192`. 32 MiB of entries or a day also lead to one",
            ),
            ignored("raft_snapshot_interval", Kind::Duration, "snapshots follow the number, size and age of entries"),
            ignored("raft_trailing_logs", Kind::Int, RAFT_LOG),
            supported("job_default_priority", Kind::Int, "Priority of jobs that set none; default `50`"),
            supported("job_max_priority", Kind::Int, "Highest priority of jobs, 100 to 32766; default `100`"),
            supported(
                "job_max_count",
                Kind::Int,
                "Number of allocations that a job can have; default `50000`, `0` is no limit",
            ),
            supported(
                "mesh_cidr",
                Kind::Text,
                "Addresses of the [mesh](mesh.md); default `10.112.0.0/12`, unless the leader has a route into that",
            ),
            supported(
                "node_ports",
                Kind::Text,
                "Range in which services may open a [port on every node](standalone-services.md#a-port-on-every-node); default `30000-32767`",
            ),
            supported(
                "open_sidecar_ports",
                Kind::Bool,
                "Whether services with a sidecar also get an unencrypted port on their node; default `false`, but `true` in \
                 clusters that were created before 0.4.0",
            ),
            ignored("job_max_source_size", Kind::Bytes, "the limit on job sources is fixed"),
            ignored("job_tracked_versions", Kind::Int, "the number of kept job versions is fixed"),
            supported(
                "oidc_issuer",
                Kind::Text,
                "URL at which other services reach this API; the issuer in the tokens of tasks",
            ),
            ignored("start_timeout", Kind::Duration, "the server waits for its state without limit"),
            ignored("non_production", Kind::Bool, ENTERPRISE),
            ignored("log_file", Kind::Text, "use log_file at the top level"),
        ],
    ),
    keys(
        "server.server_join",
        &[
            supported("start_join", Kind::List, "The same as `retry_join`"),
            supported(
                "retry_join",
                Kind::List,
                "Servers to join, `host` or `host:port`; new servers find each other if all name the same one",
            ),
            supported("retry_interval", Kind::Duration, "Time between attempts to join; default `1s`"),
            ignored("retry_max", Kind::Int, KEEPS_TRYING),
        ],
    ),
    keys(
        "server.search",
        &[
            supported("fuzzy_enabled", Kind::Bool, "Serve `/v1/search/fuzzy`; default `true`"),
            supported("limit_query", Kind::Int, "Objects that a fuzzy search examines in each context; default: all"),
            supported("limit_results", Kind::Int, "Matches of each kind that it returns; default `100`"),
            supported("min_term_length", Kind::Int, "Length of the shortest text that it accepts; default `2`"),
        ],
    ),
    keys(
        "autopilot",
        &[
            supported(
                "cleanup_dead_servers",
                Kind::Bool,
                "Remove a dead server once another one has replaced it; default `true`",
            ),
            supported(
                "min_quorum",
                Kind::Int,
                "Number of voting servers that this removal leaves at least; default `0`",
            ),
            supported(
                "max_trailing_logs",
                Kind::Int,
                "Number of log entries that a new server may lack when it gets its vote; default `64`",
            ),
            ignored("last_contact_threshold", Kind::Duration, "the threshold is fixed at 30 s"),
            ignored(
                "server_stabilization_time",
                Kind::Duration,
                "a new server gets its vote as soon as it has caught up",
            ),
            ignored("enable_redundancy_zones", Kind::Bool, ENTERPRISE),
            ignored("disable_upgrade_migration", Kind::Bool, ENTERPRISE),
            ignored("enable_custom_upgrades", Kind::Bool, ENTERPRISE),
        ],
    ),
    keys(
        "server.default_scheduler_config",
        &[
            supported(
                "scheduler_algorithm",
                Kind::Text,
                "`binpack` or `spread`; default `binpack`. This block counts only when a cluster is formed: later, use \
                 `orch operator scheduler set-config`",
            ),
            supported(
                "memory_oversubscription_enabled",
                Kind::Bool,
                "Let tasks use memory up to their `memory_max`; default `false`",
            ),
            supported("reject_job_registration", Kind::Bool, "Refuse jobs; default `false`"),
            supported("pause_eval_broker", Kind::Bool, "Let evaluations wait; default `false`"),
            ignored("node_limit_for_feasibility_checks", Kind::Int, "the scheduler checks every node"),
        ],
    ),
    keys(
        "server.default_scheduler_config.preemption_config",
        &[
            supported("system_scheduler_enabled", Kind::Bool, "Let `system` jobs evict others; default `true`"),
            supported("sysbatch_scheduler_enabled", Kind::Bool, "The same for `sysbatch` jobs; default `false`"),
            supported("batch_scheduler_enabled", Kind::Bool, "The same for `batch` jobs; default `false`"),
            supported("service_scheduler_enabled", Kind::Bool, "The same for `service` jobs; default `false`"),
        ],
    ),
    keys(
        "server.client_introduction",
        &[
            supported(
                "enforcement",
                Kind::Text,
                "`strict` admits new clients only with a token of `orch node join-token` or `node intro create`, also in an open \
                 cluster and on a server's machine; default `warn`. With `tls.rpc`, a certificate of \
                 `tls.ca_file` is enough",
            ),
            supported(
                "default_identity_ttl",
                Kind::Duration,
                "Time for which a token of `node intro create` is valid; default `5m`",
            ),
            supported("max_identity_ttl", Kind::Duration, "The longest that can be asked for; default `30m`"),
        ],
    ),
];
