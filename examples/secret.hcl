# Gets a password from a variable, which the servers store encrypted. The task waits until it exists:
#
#     orch var put nomad/jobs/secret password=hunter2
#
# and restarts when it changes:
#
#     orch var put -force nomad/jobs/secret password=hunter3
job "secret" {
  group "app" {
    task "app" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo the password has $${#PASSWORD} characters; exec sleep 1000000"]
      }

      template {
        # The directory `secrets` is in memory only.
        destination = "secrets/app.env"
        env         = true
        splay       = "0s"
        data        = <<-EOT
          {{ with nomadVar "nomad/jobs/secret" }}PASSWORD={{ .password | toJSON }}{{ end }}
        EOT
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
