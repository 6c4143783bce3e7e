# A task of the driver in plugins/process.
job "plugged" {
  group "main" {
    task "main" {
      driver = "process"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello from a plugin; exec sleep 1000000"]
      }
    }
  }
}
