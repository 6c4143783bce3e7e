# Writes the time every minute.
job "clock" {
  type = "batch"

  periodic {
    crons = ["* * * * *"]
  }

  group "clock" {
    task "date" {
      driver = "raw_exec"

      config {
        command = "date"
      }

      resources {
        cpu    = 50
        memory = 16
      }
    }
  }
}
