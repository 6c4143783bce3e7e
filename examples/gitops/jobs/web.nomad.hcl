# One job file for all environments. Each links to it, and has its values beside the link. See docs/gitops.md.
variable "count" {
  type    = number
  default = 1
}

variable "greeting" {
  type    = string
  default = "Hello"
}

job "web" {
  group "web" {
    count = var.count

    network {
      port "http" {}
    }

    update {
      min_healthy_time = "1s"
      auto_revert      = true
    }

    task "server" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "--bind", "${NOMAD_IP_http}", "--directory", "local"]
      }

      template {
        data        = var.greeting
        destination = "local/index.html"
      }
    }
  }
}
