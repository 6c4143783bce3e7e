# Dumps the database of postgres.hcl to a volume every night. Before it runs:
#
#   orch volume create volumes/dumps.hcl
job "nightly" {
  type = "batch"

  periodic {
    crons            = ["30 2 * * *"]
    time_zone        = "UTC"
    prohibit_overlap = true
  }

  group "dump" {
    volume "dumps" {
      type            = "host"
      source          = "dumps"
      access_mode     = "single-node-single-writer"
      attachment_mode = "file-system"
    }

    task "pg_dump" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-ec", "f=/dumps/postgres-$(date +%F).sql; pg_dump -U postgres -f $f.part; mv $f.part $f; echo wrote $f"]
      }

      volume_mount {
        volume      = "dumps"
        destination = "/dumps"
      }

      # With access control, the variable of another job needs a policy: see README.md.
      template {
        destination = "secrets/db.env"
        env         = true
        data        = <<-EOT
          {{ range service "postgres" }}
          PGHOST={{ .Address }}
          PGPORT={{ .Port }}
          {{ end }}
          PGPASSWORD={{ with nomadVar "nomad/jobs/postgres" }}{{ .password | toJSON }}{{ end }}
        EOT
      }

      resources {
        cpu    = 100
        memory = 128
      }
    }
  }
}
