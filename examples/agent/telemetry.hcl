# Metrics for Prometheus and for a Datadog agent, and traces for an OpenTelemetry collector. Add it to every agent.
telemetry {
  prometheus_metrics         = true
  publish_node_metrics       = true
  publish_allocation_metrics = true

  datadog_address = "127.0.0.1:8125"
  datadog_tags    = ["env:example"]
  prefix_filter   = ["-nomad.client.task_hook"]

  traces {
    endpoint = "http://127.0.0.1:4318"
  }
}
