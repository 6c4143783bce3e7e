name               = "n1"
data_dir           = "/data"
bind_addr          = "10.0.0.7"
log_file           = "/log/"
leave_on_terminate = true

ports {
  dns    = 8600
  consul = 8500
}

acl {
  replication_token = "token"
}

tls {
  http      = true
  rpc       = true
  ca_file   = "/ca.pem"
  cert_file = "/cert.pem"
  key_file  = "/key.pem"
}

server {
  enabled          = true
  bootstrap_expect = 1

  authoritative_region = "first"

  acme {}
  backup {
    s3 {
      bucket            = "b"
      access_key_id     = "id"
      secret_access_key = "secret"
    }
  }
}

client {
  enabled = true
  drain_on_shutdown {}
  host_network "x" {}
  host_volume "x" { path = "/x" }
  device "a/b/c" { paths = ["/dev/x"] }
  template {
    wait { min = "1s" }
    wait_bounds { min = "1s" }
  }
}

audit {
  enabled = true
  sink "x" { type = "file" }
  filter "x" {
    type      = "HTTPEvent"
    endpoints = ["/ui/*"]
  }
}

consul {
  service_identity {}
  task_identity {}
}

ingress {
  entrypoint "x" { address = ":80" }
  servers_transport "x" { insecure_skip_verify = true }
}

keyring "transit" {
  address  = "https://10.0.0.8"
  token    = "t0ken"
  key_name = "orch"
}

vault {
  enabled = true
}

telemetry {
  datadog_address = "10.0.0.8:8125"
  traces { endpoint = "http://10.0.0.8:4318" }
}
