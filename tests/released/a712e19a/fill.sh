# Sourced by `../make`. The secured regions `west` and `east`, a backup of the west, and in `known.json` the secrets and IDs
# that tests need. The west has a plain client and an edge node. Their volumes, and the storage of the CSI plugin, are in `disks`.

plugin=$PWD/../csi/plugin.py
python=$(python3 -c 'import sys; print(sys.executable)')
cd "$work"
mkdir -m 755 disks disks/client disks/edge
parts+=(disks)
# Jobs name this path, so that tests can put the plugin of their checkout there.
printf '#!/bin/sh\nexec %s %s "$@"\n' "$python" "$plugin" >plugin
chmod +x plugin
head -c 32 /dev/urandom >disks/secrets.key

client_hcl() { # PART HCL
  cat >"$1.hcl" <<HCL
region = "west"
client {
  node_pool        = "shops"
  cgroup_parent    = "$cgroup-$1"
  host_volumes_dir = "$work/disks/$1"
  options = {
    "driver.allowlist" = "raw_exec,exec"
  }
  $2
}
HCL
}
client_hcl client ''
client_hcl edge "heartbeat_interval = \"270s\"
  offline_secrets_key_file = \"$work/disks/secrets.key\"
  meta { ring = \"test\" }"
start_agent server -server -node=server1 -bootstrap-expect=1 -bind=$server -region=west
start_agent client -client -node=client1 -bind=127.77.1.2 -servers=$server -config=client.hcl
start_agent edge -client -node=edge1 -bind=127.77.1.3 -servers=$server -config=edge.hcl
eventually holds /v1/nodes 'map(.Status) == ["ready", "ready"]'
node_id() { api /v1/nodes | jq -r --arg name "$1" '.[] | select(.Name == $name).ID'; }
secure() { "$ORCH" operator secure "$@" | awk '/^Secret ID/ { print $NF }'; }
ORCH_TOKEN=$(secure)
export ORCH_TOKEN
eventually holds /v1/operator/keyring/keys 'all(.State != "rekeying")'

"$ORCH" operator autopilot set-config -max-trailing-logs=777
"$ORCH" node pool apply - <<<'node_pool "shops" { node_gc_threshold = "876000h" }'
"$ORCH" node meta apply -node-id "$(node_id edge1)" aisle=7
"$ORCH" kv put shop/currency EUR
"$ORCH" var put nomad/jobs/db password=of-the-database >/dev/null
"$ORCH" var put nomad/jobs/till pin=of-the-till >/dev/null
"$ORCH" acl policy apply -job shop reads-db - <<'HCL'
namespace "default" {
  variables {
    path "nomad/jobs/db" { capabilities = ["read"] }
  }
}
HCL

group() { # NAME HCL_OF_THE_GROUP SCRIPT [HCL_OF_THE_TASK [DRIVER]]
  cat <<HCL
group "$1" {
  update { min_healthy_time = "0s" }
  $2
  task "main" {
    driver = "${5:-raw_exec}"
    config {
      command = "/bin/sh"
      args    = ["-c", "$3"]
    }
    ${4:-}
    resources {
      cpu    = 50
      memory = 64
    }
  }
}
HCL
}
run() { # ID HCL [PATTERN_OF_NODE_NAMES]
  "$ORCH" job run -detach - >/dev/null <<HCL
job "$1" {
  node_pool = "shops"
  constraint {
    attribute = "\${node.unique.name}"
    regexp    = "${3:-client1}"
  }
  $2
}
HCL
}
deployed() { eventually holds "/v1/job/$1/deployment" '.Status == "successful"'; }
stay='exec sleep 77777'
# Each start adds a line to the volume, and prints all lines.
append="echo \$NOMAD_ALLOC_ID >>/data/log; cat /data/log; $stay"
mount='volume_mount {
      volume      = "data"
      destination = "/data"
    }'
capability='access_mode     = "single-node-writer"
  attachment_mode = "file-system"'

# A host volume that has moved from the edge node, which keeps the old copy. Its job has a claim on it.
"$ORCH" volume create - <<HCL
name      = "pgdata"
type      = "host"
plugin_id = "mkdir"
node_id   = "$(node_id edge1)"
migrate   = true
capability {
  $capability
}
parameters { uid = "65534" }
HCL
run db "$(group main "volume \"data\" {
    type   = \"host\"
    source = \"pgdata\"
    sticky = true
    $capability
  }" "$append" "$mount" exec)" .
deployed db
"$ORCH" volume move pgdata client1
eventually holds /v1/job/db/allocations 'any(.NodeName == "client1" and .ClientStatus == "running")'

# A CSI volume that is attached, with a secret, a snapshot, and a volume that was made from that.
run plugin "type = \"system\"
$(group main '' "exec $work/plugin --store=$work/disks/storage --node=client1 --password=of-the-storage" 'csi_plugin {
      id   = "strict"
      type = "monolith"
    }')"
eventually holds /v1/plugin/csi/strict '.NodesHealthy == 1 and .ControllersHealthy == 1'
csi_volume() { # ID HCL
  "$ORCH" volume create - <<HCL
type      = "csi"
id        = "$1"
name      = "$1"
plugin_id = "strict"
capability {
  $capability
}
secrets { password = "of-the-storage" }
$2
HCL
}
csi_volume media ''
chmod 777 disks/storage/volumes/*
run gallery "$(group main "volume \"data\" {
    type   = \"csi\"
    source = \"media\"
    $capability
  }" "$append" "$mount" exec)"
deployed gallery
"$ORCH" volume snapshot create -secret password=of-the-storage media monday
csi_volume restored 'snapshot_id = "snap-monday"'

# An open gate behind a completed migration, a key that is rolled out, and a variable that a policy of the job permits.
run shop "$(group migrate 'restart { on = "failure" }' 'echo migrated')
$(group main 'depends_on { group = "migrate" }
  ephemeral_disk { sticky = true }' "echo \$NOMAD_ALLOC_ID >>local/log; cat secrets/settings local/log; $stay" 'template {
      destination = "secrets/settings"
      change_mode = "rollout"
      data        = "{{ key \"shop/currency\" }} {{ with nomadVar \"nomad/jobs/db\" }}{{ .password }}{{ end }}\n"
    }')"
deployed shop
# A closed gate.
run report "$(group main 'depends_on { job = "warehouse" }' "$stay")"

# A count that the autoscaler has raised.
run scaled "$(group main 'scaling {
    min = 1
    max = 5
    policy {
      evaluation_interval = "1s"
      check "fixed" {
        strategy "fixed-value" { value = 2 }
      }
    }
  }' "$stay")"
eventually holds /v1/job/scaled/scale '.TaskGroups.main | .Desired == 2 and .Running == 2'

# The edge node has the secret of this job on its disk.
run till "type = \"system\"
update {
  max_parallel = \"10%\"
  stage_label  = \"ring\"
  stages       = [\"test\"]
}
$(group main '' "cat secrets/pin; $stay" 'template {
      destination = "secrets/pin"
      data        = "{{ with nomadVar \"nomad/jobs/till\" }}{{ .pin }}{{ end }}\n"
    }')" edge1
deployed till

# The east replicates from the west. It has no node, so its turn in the rollout does not end.
east=http://127.77.1.4:4646
cat >east.hcl <<HCL
server { authoritative_region = "west" }
acl { replication_token = "$ORCH_TOKEN" }
HCL
start_agent east -server -node=east1 -bootstrap-expect=1 -bind=127.77.1.4 -region=east -config=east.hcl
ORCH_ADDR=$east eventually holds /v1/operator/keyring/keys '.[0].State == "active"'
east_token=$(ORCH_TOKEN='' secure -address=$east)
"$ORCH" server join -address=$east -token="$east_token" -region-token="$("$ORCH" region join-token east 2>/dev/null)" $server:4647
ORCH_ADDR=$east eventually api /v1/acl/policy/reads-db
run everywhere "multiregion {
  strategy { max_parallel = 1 }
  region \"west\" { count = 1 }
  region \"east\" { count = 3 }
}
$(group main 'count = 0' "$stay")"
eventually holds /v1/orch/job/everywhere/regions 'map(.Status) == ["successful", "running"]'

recovery_key=$("$ORCH" operator keyring recovery-key 2>/dev/null)
"$ORCH" operator snapshot save backup.snap
install -m 644 backup.snap "$out"
api /v1/allocations | jq -S \
  --arg management "$ORCH_TOKEN" --arg recovery_key "$recovery_key" --arg client "$(node_id client1)" --arg edge "$(node_id edge1)" \
  --arg volume "$(api '/v1/volumes?type=host' | jq -r '.[0].ID')" \
  '$ARGS.named + {running: map(select(.ClientStatus == "running").ID) | sort}' >"$out/known.json"
