//! Keys of the `telemetry` block.

use super::{Kind, Section, ignored, keys, supported};

const CIRCONUS: &str = "Circonus is not supported: use statsd, Datadog or Prometheus";
const IN_MEMORY: &str = "the metrics at /v1/metrics count from the agent's start";
const LABELS_FIXED: &str = "metrics have neither these labels nor these series";

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "telemetry",
        &[
            supported(
                "prometheus_metrics",
                Kind::Bool,
                "Serve `/v1/metrics` in the format of Prometheus, too; default `false`, with `-dev` `true`",
            ),
            ignored("in_memory_collection_interval", Kind::Duration, IN_MEMORY),
            ignored("in_memory_retention_period", Kind::Duration, IN_MEMORY),
            supported(
                "collection_interval",
                Kind::Duration,
                "Interval at which a client measures its node and tasks, and sinks get metrics; default `1s`",
            ),
            supported(
                "statsite_address",
                Kind::Text,
                "`host:port` of a [statsite](telemetry.md#statsd-and-datadog) server, which gets metrics over TCP",
            ),
            supported("statsd_address", Kind::Text, "`host:port` of a statsd server, which gets metrics over UDP"),
            supported("datadog_address", Kind::Text, "`host:port` or `unix://PATH` of a Datadog agent's DogStatsD"),
            supported("datadog_tags", Kind::List, "Tags such as `env:prod` that Datadog gets with every metric"),
            supported("disable_hostname", Kind::Bool, "Leave out the label `host`; default `false`"),
            supported(
                "use_node_name",
                Kind::Bool,
                "Put the agent's `name` into the label `host`, in place of the host name; default `false`",
            ),
            supported(
                "publish_allocation_metrics",
                Kind::Bool,
                "Measure CPU, memory and I/O of each task, and [name jobs without a token](metrics.md#jobs); default `false`, with `-dev` `true`",
            ),
            supported(
                "publish_node_metrics",
                Kind::Bool,
                "Measure CPU, memory and disks of the node; default `false`, with `-dev` `true`",
            ),
            ignored("include_alloc_metadata_in_metrics", Kind::Bool, LABELS_FIXED),
            ignored("allowed_metadata_keys_in_metrics", Kind::List, LABELS_FIXED),
            supported(
                "prefix_filter",
                Kind::List,
                "`+PREFIX` and `-PREFIX` decide which metrics the sinks get; the longest prefix counts",
            ),
            supported(
                "filter_default",
                Kind::Bool,
                "Whether the sinks get metrics that match no prefix; default `true`",
            ),
            supported(
                "disable_dispatched_job_summary_metrics",
                Kind::Bool,
                "Leave out the summaries of dispatched jobs; default `false`",
            ),
            ignored("disable_rpc_rate_metrics_labels", Kind::Bool, LABELS_FIXED),
            ignored("disable_quota_utilization_metrics", Kind::Bool, LABELS_FIXED),
            ignored("disable_allocation_hook_metrics", Kind::Bool, LABELS_FIXED),
            ignored("circonus_api_token", Kind::Text, CIRCONUS),
            ignored("circonus_api_app", Kind::Text, CIRCONUS),
            ignored("circonus_api_url", Kind::Text, CIRCONUS),
            ignored("circonus_submission_interval", Kind::Text, CIRCONUS),
            ignored("circonus_submission_url", Kind::Text, CIRCONUS),
            ignored("circonus_check_id", Kind::Text, CIRCONUS),
            ignored("circonus_check_force_metric_activation", Kind::Text, CIRCONUS),
            ignored("circonus_check_instance_id", Kind::Text, CIRCONUS),
            ignored("circonus_check_search_tag", Kind::Text, CIRCONUS),
            ignored("circonus_check_tags", Kind::Text, CIRCONUS),
            ignored("circonus_check_display_name", Kind::Text, CIRCONUS),
            ignored("circonus_broker_id", Kind::Text, CIRCONUS),
            ignored("circonus_broker_select_tag", Kind::Text, CIRCONUS),
        ],
    ),
    keys(
        "telemetry.traces",
        &[
            supported(
                "endpoint",
                Kind::Text,
                "URL at which a collector takes [traces](telemetry.md#traces) over OTLP/HTTP; required",
            ),
            supported("headers", Kind::Map, "Headers of those requests, such as `Authorization`"),
            supported(
                "ca_file",
                Kind::Text,
                "File with the CAs of the collector's certificate; default: those of the system",
            ),
            supported(
                "sample_percent",
                Kind::Float,
                "Share of the evaluations that are traced; set it alike on all agents; default 100",
            ),
        ],
    ),
];
