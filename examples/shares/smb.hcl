# A share of Windows or Samba as a volume: `orch volume register smb.hcl`.
type      = "csi"
id        = "media"
plugin_id = "builtin-smb"

context {
  server = "nas.lan"
  share  = "media"
}

secrets {
  username = "media"
  password = "correct, horse"
}

capability {
  access_mode     = "multi-node-multi-writer"
  attachment_mode = "file-system"
}
