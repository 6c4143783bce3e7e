# orch volume create examples/csi/volume.hcl
type         = "csi"
id           = "pgdata"
name         = "pgdata"
plugin_id    = "strict"
capacity_min = "1GiB"

capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
