# A service whose new versions wait for a migration. The migration runs once each time its group changes.
#
#   orch job run examples/migration.hcl
#   orch job run -var schema=2 examples/migration.hcl

variable "schema" {
  default = "1"
}

job "ledger" {
  update {
    min_healthy_time = "1s"
  }

  group "migrate" {
    restart {
      on       = "failure" # a task that exits with 0 is complete
      attempts = 0
    }

    reschedule {
      attempts  = 0 # a failure fails the deployment at once
      unlimited = false
    }

    task "migrate" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo migrating to schema ${var.schema}; sleep 2; test ${var.schema} -gt 0"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }

  group "web" {
    count = 2

    depends_on {
      group     = "migrate"
      condition = "completed"
    }

    task "web" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo serving schema ${var.schema}; exec sleep infinity"]
      }

      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
