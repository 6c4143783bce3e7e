# A client on a mobile link, in a place without staff. docs/edge.md explains each key.
data_dir = "/var/lib/orch"

client {
  enabled   = true
  servers   = ["orch.example.com"]
  node_pool = "shops"
  meta {
    ring = "test"
  }

  network_interface        = "lo"
  heartbeat_interval       = "270s"
  offline_secrets_key_file = "/run/orch-secrets.key"
  downloads {
    rate   = "50KB"
    window = "22:00-06:00"
  }
}

plugin "agent_upgrade" {
  config {
    # Replace it with what `orch node upgrade-key` prints.
    public_keys = ["SC0qAFxbXCoTzY4roESbI0tb7ZTpPOD7Vp1E5xdSD7Q="]
  }
}
