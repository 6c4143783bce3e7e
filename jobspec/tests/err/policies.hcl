job "shop" {
  group "web" {
    scaling {
      max = 4
      policy {
        check "first" {
          query = "avg_cpu"
          strategy "target-value" {
            target = 70
          }
        }
        check "second" {
          query = "avg_memory"
          strategy "target-value" {
            target = "much"
          }
        }
      }
    }
    update {
      analysis {
        steps          = ["50%", "10%"]
        max_error_rate = "0.01"
      }
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = "true"
      }
    }
  }
}
