# Runs once for each `orch job dispatch`, and counts the words of the payload.
job "worker" {
  type = "batch"

  parameterized {
    payload       = "required"
    meta_required = ["title"]
  }

  group "count" {
    task "wc" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo \"$NOMAD_META_title has $(wc -w < local/input.txt) words\""]
      }

      # The payload becomes this file in the task's directory `local`.
      dispatch_payload {
        file = "input.txt"
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
