# PostgreSQL with its files on a volume and its password in a variable. Before it runs:
#
#   orch volume create volumes/pgdata.hcl
#   orch var put nomad/jobs/postgres password=-
job "postgres" {
  group "db" {
    # The group runs only on the node that has this volume. `sticky` keeps it from another of that name.
    volume "data" {
      type            = "host"
      source          = "pgdata"
      sticky          = true
      access_mode     = "single-node-single-writer"
      attachment_mode = "file-system"
    }

    # No other node could take over, so keep the allocation while its node is silent.
    disconnect {
      lost_after = "24h"
      replace    = false
    }

    update {
      min_healthy_time = "2s"
    }

    network {
      port "db" {}
    }

    service {
      name = "postgres"
      port = "db"

      check {
        type     = "script"
        task     = "postgres"
        command  = "pg_isready"
        args     = ["-h", "${NOMAD_IP_db}", "-p", "${NOMAD_PORT_db}", "-U", "postgres"]
        interval = "10s"
        timeout  = "5s"
      }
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
