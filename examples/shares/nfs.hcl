# An export of an NFS server as a volume: `orch volume register nfs.hcl`.
type      = "csi"
id        = "media"
plugin_id = "builtin-nfs"

context {
  server = "nas.lan"
  share  = "/export/media"
}

capability {
  access_mode     = "multi-node-multi-writer"
  attachment_mode = "file-system"
}
