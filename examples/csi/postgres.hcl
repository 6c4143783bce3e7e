# PostgreSQL on a volume that follows it to another node. Before it runs, start plugin.hcl, and:
#
#   orch volume create examples/csi/volume.hcl
#   orch var put nomad/jobs/postgres password=-
job "postgres" {
  group "db" {
    volume "data" {
      type            = "csi"
      source          = "pgdata"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }

    network {
      port "db" {}
    }

    service {
      name = "postgres"
      port = "db"
    }

    task "postgres" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["/local/start.sh"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      # Only initdb reads the password: change it later with ALTER ROLE, and in the variable.
      template {
        destination = "secrets/password"
        data        = "{{ with nomadVar \"nomad/jobs/postgres\" }}{{ .password }}{{ end }}"
        change_mode = "noop"
      }

      template {
        destination = "local/start.sh"
        data        = <<-EOT
          set -e
          cd /usr/lib/postgresql/*/bin
          if [ ! -s /data/db/PG_VERSION ]; then
            ./initdb -D /data/db -U postgres -E UTF8 --locale=C --auth=scram-sha-256 --pwfile=/secrets/password
            echo "host all all all scram-sha-256" >> /data/db/pg_hba.conf
          fi
          exec ./postgres -D /data/db -h "$NOMAD_IP_db" -p "$NOMAD_PORT_db" -k /tmp
        EOT
      }

      # PostgreSQL's fast shutdown. The agent's `max_kill_timeout` cuts longer timeouts to 30 seconds.
      kill_signal  = "SIGINT"
      kill_timeout = "30s"

      resources {
        cpu    = 200
        memory = 256
      }
    }
  }
}
