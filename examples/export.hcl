# Saves the volume of postgres.hcl every night, on whichever node it is. PostgreSQL is paused for that time.
variable "destination" {
  description = "A directory of the node that runs this job, or s3://BUCKET/FOLDER with AWS_* in the task's environment"
  default     = "/var/backups"
}

job "export" {
  type = "batch"

  periodic {
    crons            = ["0 3 * * *"]
    time_zone        = "UTC"
    prohibit_overlap = true
  }

  group "export" {
    task "export" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "orch volume export -pause pgdata \"$DESTINATION/pgdata-$(date +%a).tar.zst\""]
      }

      # With access control, the job needs a policy: see docs/moving-volumes.md.
      identity {
        env = true
      }

      env {
        DESTINATION = var.destination
        NOMAD_ADDR  = "unix://${NOMAD_SECRETS_DIR}/api.sock"
      }

      resources {
        cpu    = 100
        memory = 128
      }
    }
  }
}
