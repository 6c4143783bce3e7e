job "worker" {
  group "main" {
    scaling {
      min = 1
      max = 5
    }

    network {
      port "admin" {}
    }

    service {
      name     = "worker"
      port     = "admin"
      provider = "nomad"
    }

    task "main" {
      driver = "raw_exec"

      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
    }
  }
}
