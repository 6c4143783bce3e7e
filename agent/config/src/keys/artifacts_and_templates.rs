//! Keys of the blocks `client.artifact` and `client.template`.

use super::{BlockLabel, Kind, Section, SectionContents, ignored, keys, refused, supported};

const NOT_FETCHED: &str = "artifacts from such sources are not supported";
const FIXED_QUERIES: &str = "templates ask Consul's leader, with fixed waits and retries";
const RETRIED: &str = "secrets of Vault and variables are requested until there is an answer";

const PATHS: &str = "Further paths of the host for downloads, such as `d:rx:/opt/bin`: `d` or `f` for directory or file, then \
                     rights of `r`, `w`, `c` (create) and `x`";
const DISABLED: &str = "`false` switches the block off; default `true`";
const RETRY: &[&str] = &["attempts", "backoff", "max_backoff"];

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "client.artifact",
        &[
            supported(
                "http_read_timeout",
                Kind::Duration,
                "Timeout of a request over HTTP, with its body; default `30m`",
            ),
            supported(
                "http_max_size",
                Kind::Bytes,
                "Size of a download over HTTP or S3; default `100GB`, `0` is no limit",
            ),
            supported(
                "cache_size",
                Kind::Bytes,
                "Size of the artifacts that the node keeps for later starts, within a fifth of the disk; default `10GB`, `0` keeps none",
            ),
            ignored("gcs_timeout", Kind::Duration, NOT_FETCHED),
            supported("git_timeout", Kind::Duration, "Timeout of a download from git, with retries; default `30m`"),
            ignored("hg_timeout", Kind::Duration, NOT_FETCHED),
            supported("s3_timeout", Kind::Duration, "Timeout of a download from S3, with retries; default `30m`"),
            supported(
                "decompression_size_limit",
                Kind::Bytes,
                "Size of an unpacked archive or repository; default `100GB`, `0` is no limit",
            ),
            supported(
                "decompression_file_count_limit",
                Kind::Int,
                "Number of files in an archive; default `4096`, `0` is no limit",
            ),
            supported(
                "disable_artifact_inspection",
                Kind::Bool,
                "Accept symbolic links that lead out of the artifact; default `false`",
            ),
            supported(
                "disable_filesystem_isolation",
                Kind::Bool,
                "Download without Landlock, which hides files of the host; default `false`",
            ),
            supported("filesystem_isolation_extra_paths", Kind::List, PATHS),
            supported(
                "set_environment_variables",
                Kind::Text,
                "Variables of the agent for downloads, separated by commas, such as `HTTPS_PROXY`",
            ),
            supported(
                "allow_file",
                Kind::Bool,
                "Allow `file://` sources, which read files of the host; default `false`",
            ),
            supported(
                "netrc",
                Kind::Text,
                "File with logins for HTTP and git, which all jobs can then use; default none",
            ),
        ],
    ),
    keys(
        "client.template",
        &[
            refused("function_denylist", Kind::List, "the denied functions cannot be changed: remove the key"),
            ignored("disable_file_sandbox", Kind::Bool, "templates can never access files outside their allocation"),
            ignored("max_stale", Kind::Duration, FIXED_QUERIES),
            ignored("block_query_wait", Kind::Duration, FIXED_QUERIES),
            supported(
                "vault_default_lease_duration",
                Kind::Duration,
                "Interval of reading secrets of Vault that have no lease; default `5m`",
            ),
            ignored(
                "use_client_consul_token",
                Kind::Bool,
                "templates read Consul with the token of their task, or without one",
            ),
        ],
    ),
    keys(
        "client.template.wait",
        &[
            supported("enabled", Kind::Bool, DISABLED),
            supported(
                "min",
                Kind::Duration,
                "Default of `wait.min` in jobs: how long data must not change before rendering; default `0s`",
            ),
            supported(
                "max",
                Kind::Duration,
                "Default of `wait.max` in jobs: how long changes can delay rendering; default 4 times `min`",
            ),
        ],
    ),
    keys(
        "client.template.wait_bounds",
        &[
            supported("enabled", Kind::Bool, DISABLED),
            supported("min", Kind::Duration, "Lower limit for `wait` in jobs; default `0s`"),
            supported("max", Kind::Duration, "Upper limit for `wait` in jobs; default 4 times `min`"),
        ],
    ),
    Section {
        path: "client.template.consul_retry",
        label: BlockLabel::None,
        contents: SectionContents::Ignored(FIXED_QUERIES, RETRY),
    },
    Section {
        path: "client.template.vault_retry",
        label: BlockLabel::None,
        contents: SectionContents::Ignored(RETRIED, RETRY),
    },
    Section {
        path: "client.template.nomad_retry",
        label: BlockLabel::None,
        contents: SectionContents::Ignored(RETRIED, RETRY),
    },
];
