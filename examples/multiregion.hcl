# A web server in two joined regions, which are updated one after the other. docs/regions.md says how to join them.
job "multiregion" {
  multiregion {
    strategy {
      max_parallel = 1
      on_failure   = "fail_all"
    }
    region "west" {
      count = 2
    }
    region "east" {
      count = 1
    }
  }

  update {
    auto_revert = true
  }

  group "web" {
    # Each region has its own count.
    count = 0
    network {
      port "http" {}
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "--bind", "${NOMAD_IP_http}"]
      }
    }
  }
}
