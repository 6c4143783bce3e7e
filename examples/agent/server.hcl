# One of three servers. Change the addresses and set `encrypt`, then on each machine:
#
#   orch agent -config=server.hcl
datacenter = "dc1"
data_dir   = "/var/lib/orch"
bind_addr  = "10.0.0.11"

ports {
  http = 4646
  rpc  = 4647
}

server {
  enabled          = true
  bootstrap_expect = 3

  # The servers form no cluster without this secret. Give all three the same, from `openssl rand -base64 32`.
  # encrypt = "…"

  server_join {
    retry_join     = ["10.0.0.11", "10.0.0.12", "10.0.0.13"]
    retry_interval = "15s"
  }
}

leave_on_terminate = false
