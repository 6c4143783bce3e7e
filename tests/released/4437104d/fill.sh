# Sourced by `../make`. A secured cluster, its backup, and in `known.json` the secrets and IDs that tests need.

start_agents
cd "$work"
secret_of_new_token() { "$ORCH" acl token create -json "$@" | jq -r .SecretID; }
ORCH_TOKEN=$("$ORCH" operator secure | awk '/^Secret ID/ { print $NF }')
export ORCH_TOKEN

cat >quota.hcl <<'HCL'
name = "small"
limit {
  region = "global"
  region_limit {
    cpu    = 100
    memory = 500
  }
}
HCL
"$ORCH" quota apply quota.hcl
"$ORCH" namespace apply -quota small apps

cat >policy.hcl <<'HCL'
namespace "apps" {
  policy = "read"
  variables {
    path "db/*" {
      capabilities = ["read"]
    }
  }
}
HCL
"$ORCH" acl policy apply -description "reads apps" reader policy.hcl
"$ORCH" acl role create -name auditors -policy reader >/dev/null
reader=$(secret_of_new_token -name reader -policy reader)
auditor=$(secret_of_new_token -name auditor -role-name auditors)
expired=$(secret_of_new_token -name expired -policy reader -ttl 1h)

active_key() { api /v1/operator/keyring/keys | jq -r '.[] | select(.State == "active").KeyID'; }
# `operator secure` replaces the root key in the background.
eventually holds /v1/operator/keyring/keys 'all(.State != "rekeying")'
first_key=$(active_key)
"$ORCH" var put -namespace apps db/main password=under-the-first-key >/dev/null
"$ORCH" operator root keyring rotate -now
second_key=$(active_key)
"$ORCH" var put nomad/jobs/shop password=under-the-second-key >/dev/null

run() { # ID HCL_OF_THE_JOB HCL_OF_THE_GROUP HCL_OF_THE_TASK SCRIPT
  cat >job.hcl <<HCL
job "$1" {
  $2
  group "main" {
    restart { delay = "1s" }
    $3
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "$5"]
      }
      $4
      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
HCL
  "$ORCH" job run -detach job.hcl >/dev/null
}
deployed() { eventually holds "/v1/job/$1/deployment?namespace=${2:-default}" '.Status == "successful"'; }
quick='update { min_healthy_time = "0s" }'

# Uses all CPU of the quota.
run worker "namespace = \"apps\"
  $quick" 'count = 2' '' 'exec sleep 77777'
deployed worker apps

web() { # VERSION
  run web 'update {
    canary           = 1
    min_healthy_time = "0s"
  }' 'count = 2' '' "echo version $1; exec sleep 77777"
}
web 0
deployed web
web 1
eventually holds /v1/job/web/deployment '.JobVersion == 1 and .TaskGroups.main.HealthyAllocs == 1'

# `first` takes the first address of the bridge. `shop` thus gets one that an empty bridge would not give it.
run first "$quick" 'network { mode = "bridge" }' '' 'exec sleep 77777'
deployed first
run shop "$quick" 'network {
      mode = "bridge"
      port "http" {
        static = 8000
        to     = 8080
      }
    }
    service {
      name = "shop"
      port = "http"
      tags = ["v1"]
      check {
        type     = "http"
        path     = "/password"
        interval = "1s"
        timeout  = "1s"
      }
    }
    service {
      name         = "shop-inside"
      port         = "http"
      address_mode = "alloc"
    }' 'template {
        destination = "secrets/password"
        data        = "{{ with nomadVar \"nomad/jobs/shop\" }}{{ .password }}{{ end }}"
      }' 'exec busybox httpd -f -p 8080 -h secrets'
deployed shop
"$ORCH" job stop -purge -detach first >/dev/null
eventually holds /v1/allocations 'all(.JobID != "first" or .ClientStatus == "complete")'

child_of() { api "/v1/jobs?prefix=$1/" | jq -r '.[0].ID'; }
# No launch is due before 2099.
run nightly 'type = "batch"
  periodic { crons = ["0 3 1 1 * 2099"] }' '' '' 'echo dumped'
"$ORCH" job periodic force -detach nightly >/dev/null
run convert 'type = "batch"
  parameterized {
    payload       = "required"
    meta_required = ["name"]
  }' '' 'dispatch_payload { file = "input" }' 'echo $NOMAD_META_name; cat local/input'
echo pixels | "$ORCH" job dispatch -detach -meta name=a.png -idempotency-token once convert - >/dev/null
for parent in nightly convert; do eventually holds "/v1/job/$parent/summary" '.Children.Dead == 1'; done

recovery_key=$("$ORCH" operator keyring recovery-key 2>/dev/null)
"$ORCH" operator snapshot save backup.snap
install -m 644 backup.snap "$out"
api /v1/allocations?namespace=* | jq -S \
  --arg management "$ORCH_TOKEN" --arg reader "$reader" --arg auditor "$auditor" --arg expired "$expired" \
  --arg first_key "$first_key" --arg second_key "$second_key" --arg recovery_key "$recovery_key" \
  --arg launched "$(child_of nightly)" --arg dispatched "$(child_of convert)" \
  --arg canary "$(api /v1/job/web/deployment | jq -r '.TaskGroups.main.PlacedCanaries[0]')" \
  --arg node "$(api /v1/nodes | jq -r '.[0].ID')" \
  '$ARGS.named + {running: map(select(.ClientStatus == "running").ID) | sort}' >"$out/known.json"
