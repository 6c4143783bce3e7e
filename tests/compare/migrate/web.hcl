# Nomad adds constraints, a sidecar task and its port to this job.
variable "greeting" {
  default = "hello"
}

job "web" {
  namespace = "apps"
  node_pool = "edge"

  group "front" {
    count = 2

    scaling {
      min = 1
      max = 5
    }

    network {
      mode = "bridge"
      port "http" {}
    }

    service {
      name = "web"
      port = "http"

      connect {
        sidecar_service {}
      }
    }

    task "server" {
      driver = "docker"

      config {
        image = "busybox:1.36"
      }

      env {
        GREETING = var.greeting
      }

      template {
        data          = "{{ key \"motd\" }}"
        destination   = "local/motd"
        change_mode   = "signal"
        change_signal = "SIGHUP"
      }
    }
  }
}
