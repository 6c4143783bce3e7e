# Sourced by `../make`. Jobs in two namespaces, a node pool, a deployment, a volume and running tasks.

start_agents -node-pool=edge

job() { # ID NAMESPACE COUNT VERSION
  cat <<HCL
job "$1" {
  namespace = "$2"
  node_pool = "edge"
  group "g" {
    count = $3
    update {
      min_healthy_time = "0s"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["77777"]
      }
      env {
        VERSION = "$4"
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
HCL
}
for version in 1 2; do # the second version is a deployment that replaces both allocations
  job web default 2 $version >"$work/web.hcl"
  "$ORCH" job run "$work/web.hcl"
done
job worker apps 1 1 >"$work/worker.hcl"
"$ORCH" job run "$work/worker.hcl"
cat >"$work/volume.hcl" <<'HCL'
name      = "data"
type      = "host"
plugin_id = "mkdir"
node_pool = "edge"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
HCL
"$ORCH" volume create "$work/volume.hcl"
for n in $(seq 20); do # enough log entries for a snapshot, and some after it
  job "later-$n" apps 0 1 >"$work/later.hcl"
  "$ORCH" job run -detach "$work/later.hcl" >/dev/null
done
