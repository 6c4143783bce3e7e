# The files of postgres.hcl: `orch volume create pgdata.hcl`.
name      = "pgdata"
type      = "host"
plugin_id = "mkdir"

# A drain of its node takes it to another one, with the database.
migrate = true

capability {
  access_mode     = "single-node-single-writer"
  attachment_mode = "file-system"
}

# Tasks of the exec driver run as `nobody`.
parameters {
  uid = "65534"
  gid = "65534"
}
