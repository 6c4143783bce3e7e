# A service that cannot start, to show how orch explains a failure:
#
#   orch job run broken.hcl
#   orch ui broken
job "broken" {
  group "mailer" {
    task "send" {
      driver = "raw_exec"

      config {
        command = "sh"
        args    = ["-c", "echo starting; echo 'fatal: SMTP_HOST is not set' >&2; exit 1"]
      }

      resources {
        cpu    = 50
        memory = 16
      }
    }
  }
}
