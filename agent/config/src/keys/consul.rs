//! Keys of the `consul` block.

use super::{BlockLabel, Key, Kind, Section, SectionContents, ignored, keys, redundant, supported};

const NO_MESH: &str = "Consul's mesh is not supported";
const LOGIN_ONLY: &str =
    "the identity is only used to log in; tasks get it by an `identity` block named consul_default";

const FIRST_FAILURE: &str = "the check of an agent is critical at its first failure";

const IDENTITY: &[Key] = &[
    supported(
        "aud",
        Kind::List,
        "Servers: audience of the identities with which they log in; default `[\"consul.io\"]`",
    ),
    supported("ttl", Kind::Duration, "Servers: how long these are valid; default `1h`"),
    ignored("env", Kind::Bool, LOGIN_ONLY),
    ignored("file", Kind::Bool, LOGIN_ONLY),
    ignored("filepath", Kind::Text, LOGIN_ONLY),
    ignored("name", Kind::Text, "the name follows from the task or service"),
    ignored("extra_claims", Kind::Map, "set them in the namespace"),
];

pub(super) const SECTIONS: &[Section] = &[
    Section {
        path: "consul",
        label: BlockLabel::OptionalName,
        contents: SectionContents::Keys(&[
            supported(
                "address",
                Kind::Text,
                "Address of the [Consul](consul.md) agent, or `unix://PATH`; default `CONSUL_HTTP_ADDR`, else `127.0.0.1:8500`",
            ),
            supported("name", Kind::Text, "Only the cluster `default` is used"),
            supported("token", Kind::Text, "Its ACL token; default `CONSUL_HTTP_TOKEN`"),
            supported("auth", Kind::Text, "`user:password` for basic authentication"),
            supported("ssl", Kind::Bool, "Use HTTPS; default `false`"),
            supported("verify_ssl", Kind::Bool, "Verify its certificate; default `true`"),
            supported(
                "ca_file",
                Kind::Text,
                "File with the authorities of that certificate; default `CONSUL_CACERT`, else those of the system",
            ),
            supported("cert_file", Kind::Text, "File with a client certificate; default `CONSUL_CLIENT_CERT`"),
            supported("key_file", Kind::Text, "File with its key; default `CONSUL_CLIENT_KEY`"),
            supported("timeout", Kind::Duration, "Time for a request; default `5s`"),
            supported("auto_advertise", Kind::Bool, "Register this agent as a service; default `true`"),
            supported("server_service_name", Kind::Text, "Name of that service for servers; default `nomad`"),
            supported("client_service_name", Kind::Text, "The same for clients; default `nomad-client`"),
            supported("tags", Kind::List, "Further tags of these services"),
            supported(
                "checks_use_advertise",
                Kind::Bool,
                "Check them at the advertised addresses instead of the bound ones; default `false`",
            ),
            supported("server_http_check_name", Kind::Text, "Name of a check; default `Nomad Server HTTP Check`"),
            supported("server_rpc_check_name", Kind::Text, "Name of a check; default `Nomad Server RPC Check`"),
            supported("client_http_check_name", Kind::Text, "Name of a check; default `Nomad Client HTTP Check`"),
            supported("server_auto_join", Kind::Bool, "Servers find each other in Consul; default `true`"),
            supported("client_auto_join", Kind::Bool, "Clients find servers in Consul; default `true`"),
            supported(
                "service_auth_method",
                Kind::Text,
                "Clients: auth method at which services log in; default `nomad-workloads`",
            ),
            supported("task_auth_method", Kind::Text, "Clients: the same for tasks; default `nomad-workloads`"),
            redundant("allow_unauthenticated", Kind::Bool),
            ignored("namespace", Kind::Text, "the namespace of the token is used"),
            ignored("server_serf_check_name", Kind::Text, "servers have no gossip port"),
            ignored("client_failures_before_critical", Kind::Int, FIRST_FAILURE),
            ignored("client_failures_before_warning", Kind::Int, FIRST_FAILURE),
            ignored("server_failures_before_critical", Kind::Int, FIRST_FAILURE),
            ignored("server_failures_before_warning", Kind::Int, FIRST_FAILURE),
            ignored("share_ssl", Kind::Bool, NO_MESH),
            ignored("grpc_address", Kind::Text, NO_MESH),
            ignored("grpc_ca_file", Kind::Text, NO_MESH),
        ]),
    },
    keys("consul.service_identity", IDENTITY),
    keys("consul.task_identity", IDENTITY),
];
