# Out of order, with defaults, variables and unusual spellings. shop.txt is the same job as it is written.
variable "image" { default = "shop:1.4" }

job "shop" {
  group "web" {
    task "server" {
      resources {
        memory = 512
        cpu    = 200
      }
      template {
        data        = "{{ range nomadService \"db\" }}\nDB={{ .Address }}:{{ .Port }}\n{{ end }}\nHOME=$${HOME:-/}\n"
        destination = "local/app.env"
        env         = true
        perms       = "0644"
        splay       = "5s"
      }
      env = { PORT = "${NOMAD_PORT_http}", GREETING = "say \"hi\"", FOR_THE_SHELL = "$$${USER}" }
      config {
        mount = [{ type = "bind", source = "/srv", target = "/srv", bind_options = [{ create = true }] }]
        image   = var.image
        ports   = ["http"]
        labels  = { "com.example.team" = "shop" }
        command = "/bin/sh"
        args    = ["-c", "set -e\n./migrate\nexec ./serve\n"]
      }
      kill_timeout = "90s"
      driver       = "docker"
      leader       = false
    }
    service {
      check {
        interval = "10s"
        timeout  = "2000ms"
        path     = "/health"
        type     = "http"
      }
      tags = ["traefik.enable=true", "traefik.http.routers.shop.rule=Host(`shop.example.com`) && PathPrefix(`/`)"]
      port = "http"
      name = "shop"
    }
    scaling {
      max = 10
      min = 2
      policy {
        check "cpu" {
          strategy "target-value" { target = 70 }
          query = "avg_cpu"
        }
        cooldown = "2m"
      }
    }
    network {
      port "http" {}
      port "admin" { static = 9000 }
    }
  }

  update {
    healthy_deadline = "3600s"
    max_parallel     = "25%"
    auto_revert      = true
  }
  constraint {
    attribute = attr.kernel.name
    operator  = "="
    value     = "linux"
  }
  meta = { "orch.compose" = "shop" }
  name = "shop"
  type = "service"
}
