# Two containers of Podman in one network. The agent needs `plugin "podman" {}`.
job "podman" {
  group "web" {
    network {
      mode = "bridge"

      port "http" {
        to = 80
      }
    }

    task "httpd" {
      driver = "podman"

      config {
        image   = "docker.io/library/busybox:1.36"
        command = "httpd"
        args    = ["-f", "-h", "/local"]

        # As process 1, httpd would ignore the signal that stops it.
        init = true
      }

      template {
        destination = "local/index.html"
        data        = "hello from Podman\n"
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }

    # Reaches the other container on the loopback interface that they share.
    task "probe" {
      driver = "podman"

      lifecycle {
        hook = "poststart"
      }

      config {
        image   = "docker.io/library/busybox:1.36"
        command = "sh"
        args    = ["-c", "until wget -qO- http://127.0.0.1/; do sleep 1; done"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
