# A task that reserves far more than it uses, and gets recommendations for both resources.
#
# It needs python3 on the nodes.
#
#   orch job run examples/sized.hcl
#   orch recommendation list            # after 15 seconds
#   orch recommendation apply ID
#
# With `-var memory=32`, an agent that runs as root kills the task, and more memory is recommended.
variable "memory" {
  default = 1024
}

job "cache" {
  group "cache" {
    task "cache" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-c", "import signal; held = b'x' * (40 << 20); signal.pause()"]
      }

      resources {
        cpu    = 1000
        memory = var.memory
      }

      # The pace is that of a demonstration. A real service shows its needs over days.
      scaling "cpu" {
        min = 50

        policy {
          evaluate_after      = "5s"
          evaluation_interval = "5s"

          check "usual" {
            strategy "app-sizing-percentile" {
              percentile = 50
            }
          }
        }
      }

      scaling "mem" {
        policy {
          evaluate_after = "5s"
        }
      }
    }
  }
}
