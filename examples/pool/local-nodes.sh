#!/bin/sh
# Gives a node pool the size that orch asks for, with client agents on this machine in place of virtual machines.
#
# Usage: local-nodes.sh SERVER_RPC_ADDRESS DIRECTORY [FURTHER FLAGS OF THE AGENTS]
set -eu
server=$1 directory=$2
shift 2
mkdir -p -m 700 "$directory"
cd "$directory"

# Only the nodes that orch has drained are stopped. A request may come twice.
for node in "$ORCH_POOL"-*; do
    if printf '%s\n' "$ORCH_POOL_REMOVE" | grep -qxF -- "$node"; then
        kill "$(cat "$node/pid")" 2>/dev/null || true
        mv "$node" "$(mktemp -d removed.XXXXXX)"
    fi
done

while [ "$(find . -maxdepth 1 -name "$ORCH_POOL-*" | wc -l)" -lt "$ORCH_POOL_SIZE" ]; do
    node=$(mktemp -d "$ORCH_POOL-XXXXXX")
    cat >"$node/agent.hcl" <<END
name               = "$node"
data_dir           = "$(mktemp -d "$PWD/data.XXXXXX")"
bind_addr          = "127.1.$(($(od -An -N1 -tu1 /dev/urandom))).$(($(od -An -N1 -tu1 /dev/urandom) % 250 + 2))"
leave_on_terminate = true
advertise {
  http = "127.0.0.1"
}
client {
  enabled         = true
  node_pool       = "$ORCH_POOL"
  servers         = ["$server"]
  memory_total_mb = 256
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
END
    setsid "${ORCH_BIN:-orch}" agent -config="$node/agent.hcl" "$@" >"$node/log" 2>&1 </dev/null &
    echo $! >"$node/pid"
done
