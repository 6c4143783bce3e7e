job "shop" {
  # job
  group "web" {
    # group
    constraint {
      attribute = "${meta.rack}"
      value     = "r1"
      # constraint
    }
    consul {
      # consul
    }
    network {
      mode = "bridge"
      # network
    }
    scaling {
      max = 2
      # scaling
    }
    update {
      # update
    }
    volume "data" {
      type   = "host"
      source = "data"
      # volume
    }
    service {
      port = "9001"
      # service
      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
        # check
      }
      connect {
        # connect
        sidecar_service {
          # sidecar_service
          proxy {
            # proxy
            transparent_proxy {
              # transparent_proxy
            }
            upstreams {
              destination_name = "db"
              local_bind_port  = 5432
              # upstreams
            }
          }
        }
      }
    }
    task "app" {
      driver = "exec"
      # task
      config {
        command = "shop"
      }
      identity {
        # identity
      }
      resources {
        # resources
      }
      secret "db" {
        provider = "nomad"
        path     = "db"
        # secret
      }
      template {
        data        = "text"
        destination = "local/file"
        # template
      }
      vault {
        # vault
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
        # volume_mount
      }
    }
  }
}
