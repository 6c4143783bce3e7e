# Two containers of a web server, with a health check and a route of the ingress.
job "container" {
  group "web" {
    count = 2

    update {
      min_healthy_time = "2s"
    }

    network {
      # A host port that the cluster picks is forwarded to port 80 of the container.
      port "http" {
        to = 80
      }
    }

    service {
      name = "container"
      port = "http"
      tags = ["traefik.http.routers.container.rule=Host(`container.localhost`)"]

      check {
        type     = "http"
        path     = "/"
        interval = "5s"
        timeout  = "2s"
      }
    }

    task "httpd" {
      driver = "docker"

      config {
        image   = "busybox:1.36"
        command = "httpd"
        args    = ["-f", "-h", "/local"]
        ports   = ["http"]

        # As process 1, httpd would ignore the signal that stops it.
        init = true
      }

      # The task's directory `local` is /local in the container.
      template {
        destination = "local/index.html"
        data        = "hello from a container\n"
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
