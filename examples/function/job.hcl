# A component that answers HTTP, and sleeps while no request comes. docs/wasm.md shows how to build it.
variable "source" {
  default = "http://127.0.0.1:9000/app.wasm"
}

variable "sha256" {}

job "app" {
  group "web" {
    count = 1

    scaling {
      min = 0
      max = 3
      policy {
        idle_after = "1m"
        check "load" {
          source = "orch"
          query  = "avg_concurrency"
          strategy "target-value" {
            target = 20
          }
        }
      }
    }

    network {
      port "http" {}
    }

    service {
      name = "app"
      port = "http"
      tags = ["traefik.http.routers.app.rule=Host(`app.localhost`)"]
    }

    task "app" {
      driver = "wasm"

      artifact {
        source = var.source
        options {
          checksum = "sha256:${var.sha256}"
        }
      }

      config {
        module = "local/app.wasm"
        port   = "http"
      }
    }
  }
}
