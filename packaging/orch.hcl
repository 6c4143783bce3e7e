# A cluster of one machine, reachable from this machine only.
#
# The agent reads every *.hcl and *.json file in /etc/orch.d, in alphabetical order. To join a cluster of several
# machines, change this file before the first start.
#
# The cluster is private: run orch with sudo, or as a member of the group `orch`.
data_dir  = "/var/lib/orch"
bind_addr = "127.0.0.1"

server {
  enabled          = true
  bootstrap_expect = 1
}

client {
  enabled = true

  # Ports of tasks are on loopback too, where containers cannot reach them. To change that, name an interface.
  # network_interface = "eth0"
}

# raw_exec runs programs without isolation, by default as the agent's user, which is root.
plugin "raw_exec" {
  config {
    enabled = false
  }
}
