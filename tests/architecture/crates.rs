//! The boundaries between crates, as tables.

/// Crates of this workspace that each crate may depend on. A new entry is a design decision: give its reason in a comment.
pub(crate) const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    // One syntax of regular expressions and of durations for job specifications, filters, templates and the HTTP API.
    ("orch-go-syntax", &[]),
    // What the tags of services say: for the proxy that follows them, and for the checks of a job.
    ("orch-ingress-tags", &["orch-go-syntax"]),
    ("orch-model", &["orch-go-json", "orch-go-syntax", "orch-ingress-tags"]),
    // One limit on the memory of parsed JSON and YAML, for requests, job files and templates.
    ("orch-documents", &[]),
    ("orch-hcl", &["orch-documents", "orch-go-syntax"]),
    // One template language for tasks and for the output of commands.
    ("orch-go-template", &["orch-documents", "orch-go-syntax"]),
    // Error chains and delays between retries, for every crate that does I/O.
    ("orch-failure", &[]),
    ("orch-go-json", &["orch-go-json-derive"]),
    ("orch-go-json-derive", &[]),
    ("orch-wal", &["orch-failure"]),
    // Replaces the files of keys and certificates atomically.
    ("orch-tls", &["orch-host"]),
    ("orch-audit", &[]),
    // One set of timeouts for every port that speaks HTTP.
    ("orch-http-server", &[]),
    // What clients of other programs share.
    ("orch-http-client", &[]),
    // A client of somebody else's service, which knows nothing of tasks.
    ("orch-vault", &["orch-http-client", "orch-model"]),
    ("orch-consul", &["orch-failure", "orch-http-client", "orch-model"]),
    // Downloads from other people's servers in a confined child. Servers use it too, and it checks a repository's URL as they do.
    ("orch-fetch", &["orch-failure", "orch-host", "orch-model"]),
    ("base2histogram", &[]),
    ("orch-jobspec", &["orch-model", "orch-hcl"]),
    ("orch-import", &["orch-documents", "orch-hcl", "orch-model"]),
    // A pure function from files to job files. Only the command line and `orch-render` call it.
    ("orch-compose", &["orch-documents", "orch-go-syntax", "orch-hcl", "orch-import", "orch-jobspec", "orch-model"]),
    ("orch-kube", &["orch-documents", "orch-hcl", "orch-import", "orch-jobspec", "orch-model"]),
    ("orch-pack", &["orch-go-template", "orch-hcl"]),
    // Reads files for the others. The SDK has the types of volumes and intentions.
    (
        "orch-render",
        &[
            "orch-api",
            "orch-compose",
            "orch-hcl",
            "orch-import",
            "orch-jobspec",
            "orch-kube",
            "orch-model",
            "orch-pack",
        ],
    ),
    ("orch-proto", &[]),
    // Jobs are indexed by the routes in their tags.
    ("orch-state", &["orch-ingress-tags", "orch-model"]),
    ("orch-scheduler", &["orch-go-syntax", "orch-model", "orch-state"]),
    // Decides on counts from the state and from reports, as the scheduler decides on nodes.
    ("orch-autoscaler", &["orch-model", "orch-state"]),
    // Turns the state and the scheduler's findings into the sentences that the API returns.
    // The overview lists the stored jobs that admission would refuse.
    (
        "orch-explain",
        &["orch-admission", "orch-api", "orch-ingress-tags", "orch-model", "orch-scheduler", "orch-state"],
    ),
    // An HTTP client of Prometheus. It does not depend on scaling policies.
    ("orch-prometheus", &["orch-http-client", "orch-model"]),
    // The formats of metrics and traces. It names evaluations and jobs, and knows neither the state nor a node.
    ("orch-telemetry", &["orch-failure", "orch-http-client", "orch-model"]),
    // Policies are text that users write; what they permit does not depend on the state.
    ("orch-acl", &["orch-hcl"]),
    // Judges a job by the state and by policies. The scheduler knows which dependencies can never be met.
    ("orch-admission", &["orch-acl", "orch-ingress-tags", "orch-model", "orch-scheduler", "orch-state"]),
    // Admits jobs with the policies of a source, tries its writes on a copy of the state, and reports in the types of the API.
    (
        "orch-apps",
        &["orch-acl", "orch-admission", "orch-api", "orch-explain", "orch-model", "orch-scheduler", "orch-state"],
    ),
    // Reports the problems of the overview, among which are those of sources. The server sends its messages.
    ("orch-notify", &["orch-api", "orch-explain", "orch-apps", "orch-model", "orch-scheduler", "orch-state"]),
    // Tokens depend on keys and the clock only; the servers store the keys.
    ("orch-identity", &["orch-model"]),
    // Speaks with identity providers, and knows nothing of tokens and the state.
    ("orch-oidc", &["orch-failure", "orch-model"]),
    ("orch-api", &["orch-go-json", "orch-model"]),
    // Handlers read snapshots of the state and propose its commands.
    (
        "orch-http",
        &[
            "orch-documents",
            "orch-go-json",
            "orch-go-syntax",
            "orch-host",
            "orch-model",
            "orch-acl",
            "orch-admission",
            "orch-identity",
            "orch-oidc",
            "orch-api",
            "orch-jobspec",
            "orch-state",
            // Explains the sizes of tasks as the leader judges them.
            "orch-autoscaler",
            // When a failed allocation is replaced.
            "orch-scheduler",
            "orch-explain",
            "orch-apps",
            "orch-node-api",
            "orch-tls",
            "orch-http-server",
            // A trace begins with its request.
            "orch-telemetry",
            // Requests are recorded where they arrive.
            "orch-audit",
        ],
    ),
    // Holds files, which the binary hands to `orch-http`.
    ("orch-ui", &[]),
    // Speaks with certificate authorities, and knows nothing of services and the state.
    ("orch-acme", &["orch-api"]),
    // The interface of a node to the router. The client implements it without depending on the router or the state.
    // Servers call nodes through it, in the JSON of the API.
    ("orch-node-api", &["orch-model", "orch-api", "orch-go-json"]),
    // Encrypts a few bytes with a key of somebody else's service, and knows nothing of keyrings.
    ("orch-kms", &["orch-http-client", "orch-model"]),
    (
        "orch-server",
        &[
            // Replaces the files of the data directory atomically.
            "orch-host",
            "orch-failure",
            "orch-autoscaler",
            "orch-prometheus",
            // Webhooks that resize node pools.
            "orch-http-client",
            "orch-kms",
            "orch-acme",
            "orch-telemetry",
            // The leader follows sources. A child renders their files, so there is no edge to `import/`.
            "orch-admission",
            "orch-fetch",
            "orch-apps",
            "orch-notify",
            // Garbage collection leaves a deployment that the overview still tells of.
            "orch-explain",
            // Which host names services ask for.
            "orch-ingress-tags",
            "orch-model",
            "orch-proto",
            "orch-wal",
            "orch-state",
            "orch-scheduler",
            "orch-api",
            "orch-http",
            // The leader calls nodes.
            "orch-node-api",
            "orch-tls",
        ],
    ),
    // Calls CSI plugins and mounts their volumes. It knows allocations only by their IDs.
    ("orch-csi", &["orch-failure", "orch-host", "orch-model", "orch-proto"]),
    // Creates and copies the directories of host volumes. It knows neither their users nor the servers.
    ("orch-volumes", &["orch-failure", "orch-host"]),
    // Devices need the library of their vendor, and no knowledge of jobs.
    ("orch-devices", &["orch-driver", "orch-model"]),
    // Templates of tasks read services, variables and keys, and need no knowledge of jobs.
    ("orch-template", &["orch-go-template", "orch-model"]),
    // The services that a node follows, for its templates and its DNS server.
    ("orch-catalog", &["orch-model"]),
    ("orch-dns", &["orch-catalog", "orch-model", "orch-host"]),
    // Answers what others would ask Consul.
    ("orch-consul-api", &["orch-catalog", "orch-http-server", "orch-model"]),
    // What the ingress and the relay share. A canary's share of requests is written like the tags of routes.
    ("orch-proxy", &["orch-failure", "orch-host", "orch-ingress-tags", "orch-model", "orch-tls"]),
    (
        "orch-ingress",
        &[
            "orch-failure",
            "orch-api",
            "orch-catalog",
            // `forwardauth` can name a service as DNS does.
            "orch-dns",
            "orch-telemetry",
            "orch-model",
            "orch-ingress-tags",
            "orch-proxy",
            "orch-host",
            "orch-http-server",
        ],
    ),
    // Its links to other relays are mutual TLS. It balances HTTP requests, and has a user of its own.
    (
        "orch-relay",
        &["orch-catalog", "orch-dns", "orch-host", "orch-http-server", "orch-model", "orch-proxy", "orch-tls"],
    ),
    // Knows namespaces, addresses and ports, not allocations.
    ("orch-network", &[]),
    // Decisions of a node without I/O, which the simulation shares with the client.
    ("orch-client-rules", &["orch-model"]),
    (
        "orch-client",
        &[
            "orch-failure",
            "orch-model",
            "orch-proto",
            "orch-wal",
            "orch-driver",
            "orch-host",
            "orch-node-api",
            "orch-api",
            "orch-fetch",
            "orch-client-rules",
            "orch-csi",
            "orch-volumes",
            "orch-devices",
            "orch-template",
            "orch-catalog",
            "orch-dns",
            "orch-network",
            "orch-relay",
            "orch-tls",
            "orch-telemetry",
            // Tasks log in to Vault with their identities.
            "orch-vault",
            // Services are registered in Consul, too.
            "orch-consul",
            // Health checks are requests to other programs.
            "orch-http-client",
        ],
    ),
    // The time index of log files, which two drivers write and the client reads, is opened like the files themselves.
    ("orch-driver", &["orch-failure", "orch-host", "orch-model"]),
    ("orch-host", &[]),
    ("orch-supervisor", &["orch-failure", "orch-driver", "orch-model", "orch-host"]),
    ("orch-driver-raw-exec", &["orch-failure", "orch-driver", "orch-model", "orch-host", "orch-supervisor"]),
    ("orch-driver-qemu", &["orch-failure", "orch-driver", "orch-model", "orch-host", "orch-supervisor"]),
    // Plugins describe their options in HCL, and are called by gRPC.
    (
        "orch-driver-external",
        &["orch-failure", "orch-driver", "orch-model", "orch-host", "orch-supervisor", "orch-hcl", "orch-proto"],
    ),
    ("orch-driver-mock", &["orch-driver", "orch-model", "orch-host", "orch-supervisor"]),
    ("orch-driver-exec", &["orch-failure", "orch-driver", "orch-model", "orch-host", "orch-supervisor"]),
    ("orch-driver-docker", &["orch-failure", "orch-driver", "orch-model", "orch-host"]),
    ("orch-driver-upgrade", &["orch-driver", "orch-model", "orch-host"]),
    ("orch-driver-wasm", &["orch-driver", "orch-http-server", "orch-model", "orch-host", "orch-supervisor"]),
    (
        "orch-config",
        &[
            "orch-go-syntax",
            "orch-hcl",
            "orch-model",
            "orch-server",
            "orch-client",
            "orch-ingress",
            // The keys of `servers_transport` blocks, and the addresses that proxies may reach.
            "orch-proxy",
            "orch-template",
            "orch-http",
            "orch-tls", // The names of TLS versions and cipher suites.
            // The keys of the `consul` block.
            "orch-consul",
            // The keys of `apm` blocks.
            "orch-prometheus",
            // The keys of `keyring` blocks.
            "orch-kms",
            // Settings of the authority for certificates of services.
            "orch-acme",
            // The settings of sinks and traces.
            "orch-telemetry",
            // Checks the URLs of other programs.
            "orch-http-client",
            // The settings of its file.
            "orch-audit",
        ],
    ),
];

/// Crates that only shorten builds, and that every crate may depend on.
pub(crate) const BUILD_AIDS: [&str; 3] = ["orch-thread-safe", "orch-features", "orch-all-features"];

/// Further crates that the tests of a crate may depend on, as pairs.
pub(crate) const ALLOWED_DEV_DEPENDENCIES: &[(&str, &str)] = &[
    ("orch-client", "orch-driver-mock"),
    // Starts a Docker engine, as for the end-to-end tests.
    ("orch-driver-docker", "orch-tests"),
    ("orch-driver-external", "orch-tests"),
    // Finds moto where set-up has installed it.
    ("orch-fetch", "orch-tests"),
    // Checks that `apply` accepts every plan that the scheduler makes from the same snapshot.
    ("orch-state", "orch-scheduler"),
    // Answers its questions as the servers do.
    ("orch-dns", "orch-api"),
    ("orch-consul-api", "orch-api"),
    // Makes the keys of its test provider.
    ("orch-oidc", "orch-identity"),
];

/// Crates that may depend on all others: the agent, the binary, the end-to-end tests and the simulation.
pub(crate) const UNRESTRICTED: [&str; 4] = ["orch-agent", "orch", "orch-tests", "orch-simulation"];

/// External dependencies that a crate must not have: it is deterministic, or works without an async runtime or web framework.
pub(crate) const BANNED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("orch-model", &["tokio", "rand"]),
    ("orch-go-template", &["tokio", "rand"]),
    ("orch-wal", &["tokio", "openraft"]),
    ("orch-state", &["tokio", "openraft", "rand"]),
    ("orch-acl", &["tokio", "openraft", "rand"]),
    ("orch-admission", &["tokio", "axum", "http", "openraft", "rand"]),
    ("orch-identity", &["tokio", "openraft"]),
    ("orch-scheduler", &["tokio", "openraft", "rand"]),
    ("orch-autoscaler", &["tokio", "openraft", "rand"]),
    ("orch-explain", &["tokio", "axum", "rand"]),
    ("orch-client-rules", &["tokio", "rand"]),
    ("orch-compose", &["tokio", "rand"]),
    ("orch-kube", &["tokio", "rand"]),
    ("orch-pack", &["tokio", "rand"]),
    ("orch-apps", &["tokio", "axum", "openraft", "rand"]),
    ("orch-notify", &["tokio", "axum", "openraft", "rand"]),
    ("orch-api", &["axum"]),
];

/// Dependencies that only generated code names, as pairs.
pub(crate) const USED_BY_GENERATED_CODE: &[(&str, &str)] = &[("orch-proto", "prost"), ("orch-proto", "tonic-prost")];

/// Crates, by directory, whose top-level modules must not have dependency cycles.
pub(crate) const WITHOUT_CYCLES: &[&str] = &[
    "base/audit",
    "integrations/consul",
    "base/go-syntax",
    "base/hcl",
    "patches/base2histogram",
    "base/model",
    "base/ingress-tags",
    "base/template",
    "base/tls",
    "integrations/vault",
    "base/wal",
    "cli",
    "agent",
    "agent/config",
    "client",
    "api/node",
    "client/consul-api",
    "integrations/fetch",
    "client/csi",
    "client/devices",
    "client/ingress",
    "client/network",
    "client/proxy",
    "client/relay",
    "client/template",
    "client/volumes",
    "drivers/docker",
    "drivers/exec",
    "drivers/external",
    "base/host",
    "drivers/mock",
    "drivers/upgrade",
    "drivers/qemu",
    "drivers/raw_exec",
    "drivers/supervisor",
    "drivers/wasm",
    "jobspec",
    "import/common",
    "import/compose",
    "import/kube",
    "import/pack",
    "import/render",
    "server/apps",
    "proto",
    "server",
    "server/acl",
    "server/admission",
    "server/autoscaler",
    "integrations/acme",
    "server/explain",
    "server/http",
    "server/identity",
    "integrations/kms",
    "integrations/oidc",
    "integrations/telemetry",
    "server/scheduler",
    "server/state",
];

/// Crates that may contain `unsafe` code, by directory: those that call Linux, and a macro that checks what it emits.
pub(crate) const UNSAFE_ALLOWED: [&str; 5] =
    ["base/host", "base/thread-safe", "drivers/supervisor", "drivers/exec", "drivers/wasm"];
