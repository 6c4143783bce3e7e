# A web shop of three services behind one host name. New versions begin with a canary.
#
# It needs python3 on the nodes, and one with `ingress { }` in its configuration, such as:
#
#   orch agent -dev -config examples/agent/ingress.hcl
#   orch job run examples/shop.hcl
#   curl http://shop.localhost:8080/
#
# A new version gets a tenth of the requests until it is promoted:
#
#   orch job run -detach -var version=2 examples/shop.hcl
#   orch job why shop        # repeat until the canaries are healthy and wait for the promotion
#   orch job promote shop
variable "version" {
  type    = string
  default = "1"
}

job "shop" {
  update {
    canary           = 1
    min_healthy_time = "3s"
    auto_revert      = true
  }

  # The front page asks the two others, which it finds by their names.
  group "front" {
    count = 2

    network {
      port "http" {}
    }

    service {
      name = "shop-front"
      port = "http"
      tags = ["traefik.enable=true", "traefik.http.routers.front.rule=Host(`shop.localhost`)"]

      canary_meta {
        orch_split = "10%"
      }

      check {
        type     = "http"
        path     = "/health"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "web" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["local/front.py"]
      }

      template {
        destination = "local/front.py"
        data        = <<EOT
import http.server, os, urllib.request

class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        text = "ok\n"
        if self.path != "/health":
            ask = lambda name: urllib.request.urlopen("http://" + os.environ[name], timeout=2).read().decode()
            text = "version ${var.version}: " + ask("GOODS") + ", " + ask("CART") + "\n"
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

address = os.environ["NOMAD_IP_http"], int(os.environ["NOMAD_PORT_http"])
http.server.ThreadingHTTPServer(address, Page).serve_forever()
EOT
      }

      template {
        destination = "local/services.env"
        env         = true
        data        = <<EOT
{{ range service "shop-goods" }}GOODS={{ .Address }}:{{ .Port }}/goods
{{ end }}
{{ range service "shop-cart" }}CART={{ .Address }}:{{ .Port }}/cart
{{ end }}
EOT
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }

  # `http://shop.localhost/api/goods` reaches this one directly.
  group "goods" {
    network {
      port "http" {}
    }

    service {
      name = "shop-goods"
      port = "http"
      tags = [
        "traefik.enable=true",
        "traefik.http.routers.goods.rule=Host(`shop.localhost`) && PathPrefix(`/api`)",
        "traefik.http.routers.goods.middlewares=api",
        "traefik.http.middlewares.api.stripprefix.prefixes=/api",
      ]
    }

    task "web" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "--bind", "${NOMAD_IP_http}", "--directory", "local"]
      }

      template {
        destination = "local/goods"
        data        = "3 goods"
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }

  group "cart" {
    network {
      port "http" {}
    }

    service {
      name = "shop-cart"
      port = "http"
    }

    task "web" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "--bind", "${NOMAD_IP_http}", "--directory", "local"]
      }

      template {
        destination = "local/cart"
        data        = "an empty cart"
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
