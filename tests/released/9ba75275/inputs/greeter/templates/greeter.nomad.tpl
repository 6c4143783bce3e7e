job "greeter" {
  update {
    min_healthy_time = "0s"
  }
  task "main" {
    driver = "raw_exec"
    config {
      command = "/bin/sh"
      args    = ["-c", "echo [[ var "greeting" . ]]; exec sleep 77777"]
    }
  }
}
