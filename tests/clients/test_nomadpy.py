"""nomadpy, a port of Nomad's Go client, which decodes each response into the Go client's types."""

import io

import nomadpy
import pytest
from conftest import SERVICE, TIMEOUT_SECONDS, run_service, stdout_of, wait_for
from nomadpy import Client, QueryOptions
from nomadpy.error_unexpected_response import UnexpectedResponseError


def test_a_job_is_planned_updated_reverted_and_purged(client: Client) -> None:
    run_service(client, "life")
    job, _ = client.jobs.info("life")
    assert client.jobs.validate(job)[0].error == ""
    assert client.jobs.plan(job, diff=True)[0].diff.type == "None"

    job.meta = {"owner": "ann"}
    plan, _ = client.jobs.plan(job, diff=True)
    assert [(field.name, field.new) for field in plan.diff.fields] == [("Meta[owner]", "ann")]
    with pytest.raises(UnexpectedResponseError, match="Enforcing job modify index"):
        client.jobs.register(job, enforce_index=True, modify_index=1)
    client.jobs.register(job, enforce_index=True, modify_index=plan.job_modify_index)
    client.jobs.tag_version("life", "first", version=0)
    client.jobs.revert("life", client.jobs.version_by_tag("life", "first")[0].version)
    versions, _, _ = client.jobs.versions("life")
    assert [(it.version, bool(it.meta)) for it in versions] == [(2, False), (1, True), (0, False)]

    client.jobs.deregister("life", purge=True)
    with pytest.raises(UnexpectedResponseError) as missing:
        client.jobs.info("life")
    assert missing.value.status_code == 404


def test_a_job_is_scaled(client: Client) -> None:
    run_service(client, "scaled")
    client.jobs.scale("scaled", "main", 2, "more load")
    wait_for("both run", lambda: client.jobs.summary("scaled")[0].summary["main"].running == 2)
    group = client.jobs.scale_status("scaled")[0].task_groups["main"]
    assert (group.desired, group.events[0].message) == (2, "more load")
    client.jobs.deregister("scaled")


def test_a_dispatched_job_gets_its_payload(client: Client) -> None:
    task = {
        "Name": "main",
        "Driver": "raw_exec",
        "Config": {"command": "/bin/cat", "args": ["local/input"]},
        "DispatchPayload": {"File": "input"},
    }
    groups = [{"Name": "main", "Tasks": [task]}]
    client.jobs.register({"ID": "cat", "Type": "batch", "ParameterizedJob": {"Payload": "required"}, "TaskGroups": groups})
    child = client.jobs.dispatch("cat", payload=b"hello")[0].dispatched_job_id
    ended = wait_for("it ends", lambda: [it for it in client.jobs.allocations(child)[0] if it.client_status == "complete"])
    assert wait_for("it has a log", lambda: stdout_of(client, ended[0].id)) == b"hello"


def test_files_and_logs_are_read(client: Client, web: str) -> None:
    assert stdout_of(client, web) == b"started\n"
    assert [(it.name, it.size) for it in client.alloc_fs.list(web, "main/local")[0]] == [("file", 7)]
    assert client.alloc_fs.cat(web, "main/local/file") == b"stored\n"
    assert client.alloc_fs.read_at(web, "main/local/file", 2, 3) == b"ore"


def test_a_command_runs_in_a_task_over_a_websocket(client: Client, web: str) -> None:
    stdout, stderr = io.BytesIO(), io.BytesIO()
    command = ["/bin/sh", "-c", "read line; echo got $line; echo problem >&2; exit 3"]
    code = client.allocations.exec(web, "main", command, stdin=io.BytesIO(b"input\n"), stdout=stdout, stderr=stderr)
    assert (code, stdout.getvalue(), stderr.getvalue()) == (3, b"got input\n", b"problem\n")


def test_a_service_has_the_port_of_its_allocation(client: Client, web: str) -> None:
    alloc, _ = client.allocations.info(web)
    instances = wait_for("it is registered", lambda: client.services.get("web")[0])
    assert [(it.alloc_id, it.port, it.tags) for it in instances] == [
        (web, alloc.allocated_resources.shared.ports[0].value, ["blue"])
    ]
    assert client.search.prefix_search(web[:8], "allocs")[0].matches["allocs"] == [web]


def test_a_node_reports_its_drivers_allocations_and_metadata(client: Client, web: str) -> None:
    (stub,), _ = client.nodes.list()
    node, _ = client.nodes.info(stub.id)
    assert node.drivers["raw_exec"].healthy
    assert web in [it.id for it in client.nodes.allocations(node.id)[0]]
    assert client.nodes.stats(node.id).memory.total > 0
    assert [it.id for it in client.node_pools.list_nodes("default")[0]] == [node.id]


def test_variables_are_paged_and_written_with_check_and_set(client: Client) -> None:
    created = [client.variables.checked_create(nomadpy.Variable(path=f"paged/{n}", items={"n": "1"}))[0] for n in range(3)]
    first, meta = client.variables.list(QueryOptions(prefix="paged", per_page=2))
    rest, last = client.variables.list(QueryOptions(prefix="paged", per_page=2, next_token=meta.next_token))
    assert ([it.path for it in first + rest], last.next_token) == ([it.path for it in created], "")

    created[0].items = {"n": "2"}
    client.variables.checked_update(created[0])
    created[0].items = {"n": "3"}
    with pytest.raises(nomadpy.ErrCASConflict):
        client.variables.checked_update(created[0])
    assert client.variables.get_items("paged/0")[0] == {"n": "2"}


def test_a_lock_has_one_holder(client: Client) -> None:
    wanted = nomadpy.Variable(path="leader", items={"name": "a"}, lock=nomadpy.VariableLock(ttl="5m", lock_delay="10s"))
    held, _ = client.variables.acquire_lock(wanted)
    with pytest.raises(UnexpectedResponseError) as refused:
        client.variables.acquire_lock(wanted)
    assert refused.value.status_code == 409
    client.variables.renew_lock(held)
    held.items = None
    client.variables.release_lock(held)
    assert client.variables.acquire_lock(wanted)[0].lock.id != held.lock.id


def test_a_role_opens_only_its_namespace(client: Client) -> None:
    client.namespaces.register(nomadpy.Namespace(name="team"))
    client.acl_policies.upsert(nomadpy.ACLPolicy(name="team", rules='namespace "team" { policy = "read" }'))
    client.acl_roles.create(nomadpy.ACLRole(name="member", policies=[nomadpy.ACLRolePolicyLink(name="team")]))
    token = nomadpy.ACLToken(type="client", roles=[nomadpy.ACLTokenRoleLink(name="member")])
    secret = client.acl_tokens.create(token)[0].secret_id
    assert client.jobs.list(QueryOptions(namespace="team", auth_token=secret))[0] == []
    with pytest.raises(UnexpectedResponseError) as refused:
        client.jobs.list(QueryOptions(auth_token=secret))
    assert refused.value.status_code == 403


def test_a_registration_ends_a_blocking_query_and_is_an_event(client: Client) -> None:
    job = client.jobs.parse_hcl(SERVICE.replace("NAME", "watched"))
    job.datacenters = ["elsewhere"]
    _, before = client.jobs.list()
    client.jobs.register(job)
    jobs, after = client.jobs.list(QueryOptions(prefix="watched", wait_index=before.last_index))
    assert [it.id for it in jobs] == ["watched"] and after.last_index > before.last_index
    lines = client.event_stream.stream({"Job": ["watched"]}, before.last_index, timeout=TIMEOUT_SECONDS)
    event = next(event for line in lines for event in line.events or [])
    assert (event.type, event.job().id) == ("JobRegistered", "watched")
