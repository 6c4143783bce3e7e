# One instance on every node, also on nodes that join later. It logs the node's load each minute.
job "load" {
  type = "system"

  group "load" {
    update {
      min_healthy_time = "2s"
    }

    task "report" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while :; do echo \"load of $NODE: $(cut -d' ' -f1 /proc/loadavg)\"; sleep 60; done"]
      }

      env {
        NODE = "${node.unique.name}"
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
