# Scales the node pool "workers" with a script that starts and stops client agents on this machine.
#
#   orch agent -dev -config=examples/pool/server.hcl
#   orch node pool apply examples/pool/workers.hcl
#   orch job run -detach examples/pool/job.hcl

autoscaler {
  pool "workers" {
    min        = 0
    max        = 4
    idle_after = "10s"

    target "command" {
      command = "examples/pool/local-nodes.sh"
      args    = ["127.0.0.1:4647", "/tmp/orch-workers"]
    }
  }
}
