# Sourced by `../make`. Also needs git, nft and busybox. Two secured clusters, and in `known.json` the secrets and IDs that tests need.
#
# The first has `server`, `client` and a backup. Its volumes, its trash and the repository of its source are in `disks`.
# The second has only the servers `peer1` to `peer3`, which have written no snapshot.

cd "$work"
# Jobs of packs store the path of their pack.
cp -r "$out/inputs" inputs
mkdir -m 755 disks disks/volumes
parts+=(disks)
# Serves the repository and takes messages. No agent of a test has this address.
outside=127.7.7.7

cat >client.hcl <<HCL
client { host_volumes_dir = "$work/disks/volumes" }
HCL
start_agents -config=client.hcl
secure() { "$ORCH" operator secure | awk '/^Secret ID/ { print $NF }'; }
ORCH_TOKEN=$(secure)
export ORCH_TOKEN
# `operator secure` replaces the CA and the root key in the background. The client then connects anew.
has_new_ca() { grep -q 'retired the former certificate authority' "$@"; } # LOGS..
eventually has_new_ca server.log
eventually holds /v1/operator/keyring/keys 'all(.State != "rekeying")'
"$ORCH" namespace apply apps

job() { # ID HCL_OF_THE_GROUP SCRIPT [HCL_OF_THE_TASK]
  cat <<HCL
job "$1" {
  group "main" {
    update { min_healthy_time = "0s" }
    $2
    task "main" {
      driver = "raw_exec"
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
}
HCL
}
run() { # NAMESPACE ARGUMENTS_OF_JOB..
  job "${@:2}" | "$ORCH" job run -namespace "$1" -detach - >/dev/null
  eventually holds "/v1/job/$2/deployment?namespace=$1" '.Status == "successful"'
}
stay='exec sleep 77777'
in_mesh() { # SERVICE [HCL_OF_THE_SERVICE]
  printf 'network { mode = "mesh" }\nservice {\nname = "%s"\n%s\n}\n' "$1" "${2:-}"
}

# `first` takes the first addresses of the mesh, so the others get ones that an empty mesh would not give them.
# Its sticky disk goes into the trash.
run default first "$(in_mesh first)
  ephemeral_disk { sticky = true }" "echo of-the-disk >local/kept; $stay"

# `api` serves a variable that it may read only as its reader.
"$ORCH" var put -out none -reader api,dump db/main password=of-the-database
run default api "$(in_mesh api 'port = "8000"
  meta { orch_protocol = "http" }')" 'exec busybox httpd -f -p 8000 -h secrets' 'template {
    destination = "secrets/password"
    data        = "{{ with nomadVar \"db/main\" }}{{ .password }}{{ end }}"
  }'
# Both callers get the opposite of what they would get without an intention.
"$ORCH" intention create -allow -port 8000 apps/web api
"$ORCH" intention create -deny job:stranger api
run apps web "$(in_mesh web)" "$stay"
run default stranger "$(in_mesh stranger)" "$stay"
in_web() { "$ORCH" alloc exec -namespace apps -i=false -job web "$@"; }
eventually in_web curl -fsS --noproxy '*' http://api.default.svc:8000/password
api_address=$(in_web getent hosts api.default.svc | cut -d ' ' -f 1)

"$ORCH" job stop -purge -detach first >/dev/null
eventually holds /v1/allocations 'all(.JobID != "first" or .ClientStatus == "complete")'
"$ORCH" system gc
"$ORCH" volume create - <<'HCL'
name      = "notes"
type      = "host"
plugin_id = "mkdir"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
HCL
notes=$(api '/v1/volumes?type=host' | jq -r '.[0].ID')
echo of-the-volume >"disks/volumes/$notes/kept"
"$ORCH" volume delete notes
eventually holds /v1/volumes/trash '.Entries | map(.Origin) == ["deleted", "sticky-disk"]'

"$ORCH" pack run ./inputs/greeter -name prod -var greeting=Moin >/dev/null

# The node has no engine, so these jobs wait, and `up` fails after it has written the job, its volume and its variables.
BLOG_PASSWORD=of-the-blog "$ORCH" compose -f inputs/compose.yaml up -d -driver docker -node client1 || true
holds /v1/job/blog '.TaskGroups | length == 2' >/dev/null
"$ORCH" kube apply -d -n apps -app handbook -driver docker -f inputs/kube.yaml

# A source with a job, an intention, and an orphan whose file the second commit has removed.
commit() { # MESSAGE
  git -C disks/deploy add --all
  git -C disks/deploy -c user.name=Test -c user.email=test@example.com commit --quiet --message "$1"
}
export GIT_CONFIG_GLOBAL=/dev/null
git init --quiet --template= --initial-branch=main disks/deploy
mkdir disks/deploy/prod
job site "$(in_mesh site)" "echo version 1; $stay" >disks/deploy/prod/site.nomad.hcl
cat >disks/deploy/prod/site.intentions.hcl <<'HCL'
Kind    = "service-intentions"
Name    = "site"
Sources = [{ Name = "stranger", Action = "deny" }]
HCL
job legacy '' "$stay" >disks/deploy/prod/legacy.nomad.hcl
commit 'Add the site'
# Not a job of this shell, whose jobs are the agents.
git daemon --detach --listen=$outside --export-all --base-path="$work/disks"
"$ORCH" acl policy apply deploy - <<<'namespace "default" { policy = "write" }'
"$ORCH" gitops apply -path prod -heal -interval 1h -policy deploy shop git://$outside/deploy
"$ORCH" gitops sync shop
rm disks/deploy/prod/legacy.nomad.hcl
commit 'Remove the legacy job'
api /v1/gitops/source/shop/sync -X PUT >/dev/null
eventually holds /v1/gitops/source/shop '.Jobs | map(.Status) == ["orphaned", "healthy"]'

# The waiting jobs are problems. `team` has reported them. The receiver of `pager` is away, so its message is still due.
mkdir -p receiver/cgi-bin
printf '#!/bin/sh\ncat >/dev/null\nprintf "Content-Type: text/plain\\n\\n"\n' >receiver/cgi-bin/of-the-team
chmod +x receiver/cgi-bin/of-the-team
busybox httpd -p $outside:9000 -h receiver
"$ORCH" notify add team -url http://$outside:9000/cgi-bin/of-the-team -format slack -after 1s -link https://orch.example.com
"$ORCH" notify add pager -namespace apps -url http://$outside:9001/of-the-pager -after 1s
eventually holds '/v1/orch/notifiers?namespace=apps' '.[0] | .Undelivered == 1 and .Error != ""'
eventually holds /v1/orch/notifiers '.[0] | .Firing >= 2 and .Undelivered == 0'

# A round of the history takes 30 seconds.
eventually holds /v1/orch/job/api/stats '.Total | any(.MemoryMB[]; . > 0) and any(.Requests[]; . > 0)'

recovery_key=$("$ORCH" operator keyring recovery-key 2>/dev/null)
"$ORCH" operator snapshot save backup.snap
install -m 644 backup.snap "$out"

# The second cluster has the default threshold for snapshots, which it does not reach.
cat >peer.hcl <<'HCL'
server { raft_snapshot_threshold = 8192 }
HCL
for n in 1 2 3; do
  start_agent peer$n -server -node=peer$n -bootstrap-expect=3 -bind=127.77.2.$n -config=peer.hcl \
    -retry-join=127.77.2.1 -retry-join=127.77.2.2 -retry-join=127.77.2.3
done
on_peer() { ORCH_ADDR=http://127.77.2.$1:4646 ORCH_TOKEN=${peers_token:-} "${@:2}"; } # NUMBER COMMAND..
eventually on_peer 1 holds /v1/operator/raft/configuration '.Servers | map(.Voter) == [true, true, true]'
peers_token=$(on_peer 1 secure)
eventually has_new_ca peer?.log
eventually on_peer 1 holds /v1/operator/keyring/keys 'all(.State != "rekeying")'
job kept '' "$stay" | on_peer 1 "$ORCH" job run -detach - >/dev/null
on_peer 1 "$ORCH" var put -out none db/main password=of-the-peers
for n in 1 2 3; do eventually on_peer $n api '/v1/var/db/main?stale'; done

# `stopped_at` is the time of the last write by the agents' clock, in seconds.
api '/v1/allocations?namespace=*' | jq -S \
  --arg management "$ORCH_TOKEN" --arg recovery_key "$recovery_key" --arg peers_management "$peers_token" \
  --arg node "$(api /v1/nodes | jq -r '.[0].ID')" --arg notes "$notes" --arg commit "$(git -C disks/deploy rev-parse HEAD)" \
  --arg api_address "$api_address" --arg api_instance "$(api /v1/service/api | jq -r '.[0].MeshIP')" \
  --arg stopped_at "$(on_peer 1 api /v1/var/db/main | jq '.ModifyTime / 1e9 | ceil')" \
  '$ARGS.named + {running: map(select(.ClientStatus == "running").ID) | sort}' >"$out/known.json"
