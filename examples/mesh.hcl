# Three services in the mesh: web calls api, and api calls stock, each by its name. The agents must run as root.
#
#   orch job run examples/mesh.hcl
#   curl http://NODE-OF-WEB:8085
#   orch mesh status
#
# With two nodes, each runs one instance of api, and calls between the nodes are encrypted.

locals {
  # Answers with its own name and node, and then with the answer of the service in NEXT.
  server = <<-PYTHON
    import os
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
    from urllib.request import urlopen

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            text = os.environ["WHO"].encode() + b"\n"
            if "NEXT" in os.environ:
                text += urlopen(os.environ["NEXT"]).read()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(text)

    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
  PYTHON
}

job "mesh" {
  group "web" {
    network {
      mode = "mesh"

      # The only port that is reachable from outside the mesh.
      port "http" {
        static = 8085
        to     = 8000
      }
    }

    service {
      name = "web"
      port = "8000"
    }

    task "server" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-c", local.server]
      }

      env {
        WHO  = "web on ${node.unique.name}"
        NEXT = "http://api"
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }

  group "api" {
    count = 2

    spread {
      attribute = "${node.unique.id}"
    }

    network {
      mode = "mesh"
    }

    service {
      name = "api"
      port = "8000"

      # Callers need no port in their URL, and each request is balanced.
      meta {
        orch_ports    = "80:8000"
        orch_protocol = "http"
      }
    }

    task "server" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-c", local.server]
      }

      env {
        WHO  = "api on ${node.unique.name}"
        NEXT = "http://stock:8000"
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }

  group "stock" {
    network {
      mode = "mesh"
    }

    service {
      name = "stock"
      port = "8000"
    }

    task "server" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-c", local.server]
      }

      env {
        WHO = "stock on ${node.unique.name}"
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
