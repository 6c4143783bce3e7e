//! Keys of the top level, and blocks for the whole agent.

use super::{BlockLabel, Kind, Section, SectionContents, ignored, keys, redundant, supported};

const SYSLOG: &str = "syslog is not supported yet; logs are written to standard error and to log_file";
const NO_GOSSIP: &str = "servers use no gossip protocol, only their RPC port";
const ACL_CACHE: &str = "Takes the place of `token_ttl` if it is shorter";
const ADVERTISED: &str = "Address that other agents use, `host` or `host:port`; default the address it listens on, \
                          for `0.0.0.0` the one of the default route";

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "",
        &[
            supported("region", Kind::Text, "Region of the agent; default `global`"),
            supported("datacenter", Kind::Text, "Datacenter of the agent; default `dc1`"),
            supported("name", Kind::Text, "Name of the agent and its node; default the host name"),
            supported("data_dir", Kind::Text, "Directory for all data, an absolute path; required, except with `-dev`"),
            supported(
                "plugin_dir",
                Kind::Text,
                "Directory of task drivers that are programs; each needs a `plugin` block. Default `plugins` in `data_dir`",
            ),
            supported(
                "join_token",
                Kind::Text,
                "Token of `orch node join-token`, with which the agent joins a cluster; better in the variable ORCH_JOIN_TOKEN",
            ),
            supported("bind_addr", Kind::Text, "IP address to listen on; default `0.0.0.0`, with `-dev` `127.0.0.1`"),
            supported("log_level", Kind::Text, "`trace`, `debug`, `info`, `warn`, `error` or `off`; default `info`"),
            supported("log_json", Kind::Bool, "Log one JSON object per line; default `false`"),
            supported(
                "log_file",
                Kind::Text,
                "File to log to, in addition to standard error; a path that ends with `/` gets `orch.log`",
            ),
            supported(
                "log_include_location",
                Kind::Bool,
                "Log the source file and line of each message; default `false`",
            ),
            supported("log_rotate_bytes", Kind::Int, "Size at which the log file is rotated; default `0`, no limit"),
            supported(
                "log_rotate_duration",
                Kind::Duration,
                "Age at which the log file is rotated; default `24h`, `0s` is no limit",
            ),
            supported(
                "log_rotate_max_files",
                Kind::Int,
                "Number of rotated log files to keep; default `0`, all of them; `-1` keeps none",
            ),
            supported(
                "enable_debug",
                Kind::Bool,
                "Serve `/v1/agent/pprof` and `/v1/agent/host` also without access control; default `false`, with `-dev` `true`",
            ),
            supported(
                "leave_on_interrupt",
                Kind::Bool,
                "Whether the agent leaves the cluster when SIGINT stops it; default `false`",
            ),
            supported(
                "leave_on_terminate",
                Kind::Bool,
                "Whether the agent leaves the cluster when SIGTERM stops it; default `false`",
            ),
            ignored("enable_syslog", Kind::Bool, SYSLOG),
            ignored("syslog_facility", Kind::Text, SYSLOG),
            redundant("disable_update_check", Kind::Bool),
            redundant("disable_anonymous_signature", Kind::Bool),
            supported(
                "http_api_response_headers",
                Kind::Map,
                "Headers to add to each response of the HTTP API. Pages of a single origin in `Access-Control-Allow-Origin` may also write",
            ),
            supported(
                "http_allowed_hosts",
                Kind::List,
                "Names under which browsers may use the agent, such as a proxy's; `host` or `host:port`",
            ),
        ],
    ),
    keys(
        "ports",
        &[
            supported("http", Kind::Int, "Port of the HTTP API; default `4646`"),
            supported("rpc", Kind::Int, "Port on which servers talk to clients and to each other; default `4647`"),
            supported(
                "dns",
                Kind::Int,
                "Port on which clients answer DNS questions; default `8600` unless there is a `consul` block, none with `-1`",
            ),
            supported(
                "consul",
                Kind::Int,
                "Port on which clients answer the read requests of [Consul's API](services.md#programs-that-ask-consul), such as \
                 `8500`; default none",
            ),
            supported(
                "mesh",
                Kind::Int,
                "Port on which clients take the [encrypted connections](mesh.md) of other nodes; default `4650`",
            ),
            ignored("serf", Kind::Int, NO_GOSSIP),
        ],
    ),
    keys(
        "addresses",
        &[
            supported("http", Kind::Text, "IP addresses of the HTTP API, separated by spaces; default `bind_addr`"),
            supported("rpc", Kind::Text, "IP address of the RPC port; default `bind_addr`"),
            supported(
                "dns",
                Kind::Text,
                "IP addresses at which clients answer DNS questions, separated by spaces; default `127.0.0.1`",
            ),
            supported(
                "consul",
                Kind::Text,
                "IP addresses for Consul's API, separated by spaces; default `127.0.0.1`. Requests need no token",
            ),
            ignored("serf", Kind::Text, NO_GOSSIP),
        ],
    ),
    keys(
        "advertise",
        &[
            supported("http", Kind::Text, ADVERTISED),
            supported("rpc", Kind::Text, ADVERTISED),
            ignored("serf", Kind::Text, NO_GOSSIP),
        ],
    ),
    keys(
        "acl",
        &[
            supported(
                "enabled",
                Kind::Bool,
                "`true` secures the cluster: policies divide the rights among tokens. `false` on the servers opens it to everyone who reaches it, unless it was secured. Default: private, for its owner only",
            ),
            supported(
                "token_ttl",
                Kind::Duration,
                "Time for which a client agent relies on what a server has said about a token; default `30s`",
            ),
            supported("policy_ttl", Kind::Duration, ACL_CACHE),
            supported("role_ttl", Kind::Duration, ACL_CACHE),
            supported(
                "replication_token",
                Kind::Text,
                "A management token of `server.authoritative_region`; default: none",
            ),
            supported(
                "token_min_expiration_ttl",
                Kind::Duration,
                "Shortest time after which a new token may expire; default `1m`",
            ),
            supported(
                "token_max_expiration_ttl",
                Kind::Duration,
                "Longest time after which a new token may expire; default `24h`",
            ),
            supported(
                "remote_bootstrap",
                Kind::Bool,
                "Give the first token to anyone who asks, not only on the server's machine; default `false`",
            ),
        ],
    ),
    keys(
        "tls",
        &[
            supported(
                "http",
                Kind::Bool,
                "Whether the API is served with HTTPS; plain HTTP is then answered only within the machine. Default: HTTPS beyond loopback, and plain HTTP for requests that need no token",
            ),
            supported(
                "rpc",
                Kind::Bool,
                "Use the files of this block between agents as well; default `false`: the cluster issues certificates itself",
            ),
            supported(
                "verify_server_hostname",
                Kind::Bool,
                "With `rpc`, whether certificates of servers must be made for `server.REGION.nomad`; default `false`",
            ),
            supported(
                "verify_https_client",
                Kind::Bool,
                "Whether clients of the API need a certificate signed by `ca_file`, on loopback too; default `false`",
            ),
            supported(
                "rpc_upgrade_mode",
                Kind::Bool,
                "With `rpc`, accept agents with certificates of the cluster as well, until all have changed; default `false`",
            ),
            supported(
                "ca_file",
                Kind::Text,
                "PEM file with the authorities that sign the certificates of clients, and with `rpc` those of all agents",
            ),
            supported(
                "cert_file",
                Kind::Text,
                "PEM file with the agent's certificate, followed by any intermediate ones; default: the built-in CA issues one",
            ),
            supported("key_file", Kind::Text, "PEM file with the private key of that certificate"),
            supported(
                "tls_cipher_suites",
                Kind::Text,
                "Cipher suites of TLS 1.2, separated by commas; default all that are secure",
            ),
            supported("tls_min_version", Kind::Text, "Oldest accepted version, `tls12` or `tls13`; default `tls12`"),
        ],
    ),
    keys(
        "limits",
        &[
            supported(
                "http_max_conns_per_client",
                Kind::Int,
                "Connections to the HTTP API per client address; `0` is no limit; default `100`, for loopback `0`",
            ),
            supported(
                "https_handshake_timeout",
                Kind::Duration,
                "Time for a new HTTPS connection to finish its TLS handshake; default `5s`, `0s` is no limit",
            ),
            supported(
                "rpc_max_conns_per_client",
                Kind::Int,
                "Connections to the RPC port per client address; `0` is no limit; default `100`, for loopback `0`",
            ),
            supported(
                "rpc_handshake_timeout",
                Kind::Duration,
                "Time for a new connection to the RPC port to send its first bytes; default `5s`, `0s` is no limit",
            ),
        ],
    ),
    Section { path: "plugin", label: BlockLabel::Name, contents: SectionContents::Plugin },
];
