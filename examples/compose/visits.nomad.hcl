job "visits" {
  meta = {
    "orch.compose" = "visits"
  }

  update {
    min_healthy_time = "0s"
  }

  group "web" {
    depends_on {
      group     = "counter"
      condition = "healthy"
    }

    network {
      mode = "mesh"

      port "p80" {
        static       = 8080
        to           = 80
        host_network = "0.0.0.0"
      }
    }

    service {
      name = "web"

      meta {
        orch_scope = "visits_default"
      }
    }

    restart {
      attempts = 10
      interval = "1m"
      delay    = "1s"
      mode     = "delay"
      on       = "failure"
    }

    task "web" {
      driver       = "docker"
      kill_timeout = "10s"

      config {
        args              = ["httpd", "-f", "-p", "80", "-h", "/www"]
        extra_hosts       = ["web:${NOMAD_ALLOC_IP}"]
        image             = "busybox:1.36"
        init              = true
        memory_hard_limit = -1
        mount_task_dirs   = false

        mount {
          readonly = true
          source   = "local/0-page"
          target   = "/www/cgi-bin/index.cgi"
          type     = "bind"
        }
      }

      template {
        destination = "local/0-page"
        perms       = "0555"

        data = <<-EOT
          #!/bin/sh
          printf 'Content-Type: text/plain\n\nVisit %s\n' "$(nc counter 7000)"
        EOT
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }

  group "counter" {
    network {
      mode = "mesh"
    }

    volume "data" {
      type   = "host"
      source = "visits_data"
    }

    service {
      name = "counter"

      meta {
        orch_scope = "visits_default"
      }

      check {
        type                     = "exec"
        command                  = "/bin/sh"
        args                     = ["-c", "netstat -ltn | grep -q :7000"]
        interval                 = "1s"
        timeout                  = "30s"
        failures_before_critical = 3
      }
    }

    restart {
      attempts = 10
      interval = "1m"
      delay    = "1s"
      mode     = "delay"
      on       = "failure"
    }

    task "counter" {
      driver       = "docker"
      kill_timeout = "10s"

      config {
        args = [
          "nc",
          "-ll",
          "-p",
          "7000",
          "-e",
          "sh",
          "-c",
          "echo >> /data/visits; wc -l < /data/visits",
        ]

        extra_hosts       = ["counter:${NOMAD_ALLOC_IP}"]
        image             = "busybox:1.36"
        init              = true
        memory_hard_limit = -1
        mount_task_dirs   = false
      }

      meta {
        healthcheck = "2e323faa8d7d304f"
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
        copy_image  = true
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
