# A web service that sleeps without requests, grows with them, and judges its canaries by their answers.
#
# It needs python3 on the nodes, and one with `ingress { }` in its configuration, such as:
#
#   orch agent -dev -config examples/agent/ingress.hcl
#   orch job run examples/autoscaled.hcl
#   curl http://localhost:8080/hello
#   orch job why hello
#
# While requests come, a version that answers with errors is taken back:
#
#   orch job run -var status=500 examples/autoscaled.hcl
variable "greeting" {
  default = "hello"
}

variable "status" {
  default = 200
}

# The pace is that of a demonstration. Services that people use need minutes.
variable "pause" {
  default = "10s"
}

job "hello" {
  group "web" {
    scaling {
      min = 0
      max = 10

      policy {
        evaluation_interval = "1s"
        cooldown            = var.pause
        idle_after          = var.pause

        check "load" {
          source = "orch"
          query  = "avg_requests"

          strategy "target-value" {
            target = 10
          }
        }
      }
    }

    update {
      canary           = 1
      max_parallel     = 5
      min_healthy_time = "1s"
      auto_revert      = true

      analysis {
        steps        = ["10%", "50%"]
        interval     = var.pause
        min_requests = 10
      }
    }

    network {
      port "http" {}
    }

    service {
      name = "hello"
      port = "http"
      tags = ["traefik.enable=true", "traefik.http.routers.hello.rule=Path(`/hello`)"]
    }

    task "web" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["local/hello.py"]
      }

      template {
        destination = "local/hello.py"
        data        = <<EOT
import http.server, os

class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        text = b"${var.greeting}\n"
        self.send_response(${var.status})
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

address = os.environ["NOMAD_IP_http"], int(os.environ["NOMAD_PORT_http"])
http.server.ThreadingHTTPServer(address, Page).serve_forever()
EOT
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
