# The job of `orch node upgrade`, whose options are the variables.

variable "pool" {}
variable "arch" {}
variable "url" {}
variable "release" {}
variable "sha256" {}
variable "signature" {}
variable "allow_downgrade" {}
variable "disk_mb" {}
variable "max_parallel" {}
variable "max_failures" {}
variable "stage_label" {}
variable "stages" {}
variable "min_healthy_time" {}

job "orch-upgrade" {
  type      = "system"
  node_pool = var.pool
  # Too low to evict any other allocation.
  priority = 10

  constraint {
    attribute = "${attr.cpu.arch}"
    operator  = var.arch == "any" ? "!=" : "="
    value     = var.arch
  }

  # A node that has the binary does not download it again, after a drain or for another attempt.
  constraint {
    attribute = "${attr.driver.agent_upgrade.sha256}"
    operator  = "!="
    value     = var.sha256
  }

  update {
    max_parallel     = var.max_parallel
    max_failures     = var.max_failures
    stage_label      = var.stage_label
    stages           = var.stages
    min_healthy_time = "1s"
    # A trial is repeated until the link allows a verdict.
    healthy_deadline  = "72h"
    progress_deadline = "96h"
  }

  group "agent" {
    ephemeral_disk {
      size = var.disk_mb
    }

    # For downloads that fail. A binary that has failed its trial is not tried again.
    restart {
      attempts = 5
      interval = "24h"
      delay    = "1m"
      mode     = "fail"
    }

    task "upgrade" {
      driver = "agent_upgrade"

      artifact {
        source      = var.url
        destination = "local/orch"
        mode        = "file"

        options {
          checksum = "sha256:${var.sha256}"
          archive  = "false"
        }
      }

      config {
        version         = var.release
        sha256          = var.sha256
        signature       = var.signature
        allow_downgrade = var.allow_downgrade
        min_uptime      = var.min_healthy_time
      }

      logs {
        disabled      = true
        max_files     = 1
        max_file_size = 1
      }

      resources {
        cpu    = 1
        memory = 10
      }
    }
  }
}
