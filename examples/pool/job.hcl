# Five instances, of which two fit on a node of the pool.

job "crunch" {
  node_pool = "workers"

  group "crunch" {
    count = 5

    update {
      max_parallel = 0
    }

    task "crunch" {
      driver = "raw_exec"

      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }

      resources {
        cpu    = 50
        memory = 100
      }
    }
  }
}
