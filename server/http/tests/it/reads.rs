use std::sync::Arc;

use http::Method;
use orch_model::allocation::AllocDevice;
use orch_model::namespace::NamespaceSpec;
use orch_model::plan::{Placement, Plan};
use orch_model::{Job, testing};
use orch_state::Command;
use orch_state::commands::{DescribeNode, PutNamespace};
use serde_json::{Value, json};

use super::{Servers, get, job, placement, put, router, send, small_cluster, uuid};

#[tokio::test]
async fn an_allocation_shows_its_job_and_resources_and_omits_empty_fields() {
    let router = router(Some(small_cluster()), None);
    let answer = get(&router, &format!("/v1/allocation/{}", uuid(1))).await;
    assert_eq!(answer.header("content-type"), "application/json");
    assert_eq!(answer.header("x-nomad-knownleader"), "true");
    assert_eq!(answer.header("x-nomad-lastcontact"), "0");
    assert_eq!(answer.header("x-extra"), "yes");
    let mut shown = answer.json();
    assert_eq!(shown["Job"]["ID"], "web");
    shown.as_object_mut().unwrap().remove("Job");
    let metrics = shown.as_object_mut().unwrap().remove("Metrics").unwrap();
    assert_eq!(metrics["NodesEvaluated"], 0);
    let [all, shared, tasks] = ["Resources", "SharedResources", "TaskResources"]
        .map(|old| shown.as_object_mut().unwrap().remove(old).unwrap());
    assert_eq!([&all["CPU"], &all["DiskMB"], &shared["DiskMB"], &tasks["app"]["MemoryMB"]], [100, 300, 300, 100]);
    assert_eq!(
        shown,
        json!({
            "ID": uuid(1), "Namespace": "default", "EvalID": uuid(1000), "Name": "web.web[1]", "NodeID": uuid(2),
            "NodeName": "node-1", "JobID": "web", "TaskGroup": "web",
            "AllocatedResources": {
                "Tasks": { "app": {
                    "Cpu": { "CpuShares": 100, "ReservedCores": null },
                    "Memory": { "MemoryMB": 100, "MemoryMaxMB": 0 }, "Networks": null, "Devices": null,
                } },
                "TaskLifecycles": { "app": null },
                "Shared": {
                    "Networks": [{ "IP": "192.0.2.10", "DynamicPorts": [
                        { "Label": "http", "Value": 23456, "To": 8080, "HostNetwork": "default" }
                    ] }],
                    "DiskMB": 300,
                    "Ports": [{ "Label": "http", "Value": 23456, "To": 8080, "HostIP": "192.0.2.10" }],
                },
            },
            "DesiredStatus": "run", "ClientStatus": "pending", "ClientDescription": "No tasks have started",
            "CreateIndex": 4, "ModifyIndex": 4, "AllocModifyIndex": 4,
            "CreateTime": 1_893_456_003_000_000_000_i64, "ModifyTime": 1_893_456_003_000_000_000_i64,
        })
    );
}

#[tokio::test]
async fn devices_are_shown_by_node_and_by_task() {
    let servers = Servers::new();
    let node = testing::node(1).devices("nvidia/gpu/T4", 2, &[("memory", "15 GiB"), ("driver_version", "535.129.03")]);
    let node_id = node.clone().build().id;
    let mut description = node.description();
    description.resources.devices[0].instances[0].pci_bus_id = "0000:01:00.0".into();
    description.secret_id = servers.state().node(&node_id).unwrap().described.secret_id.clone();
    let describe = DescribeNode { node_id, epoch: 1, description: Arc::new(description) };
    servers.write(Command::DescribeNode(describe));
    servers.register(job("web"), 1000);
    let device = |id: &str| AllocDevice { task: "app".into(), model: "nvidia/gpu/T4".parse().unwrap(), id: id.into() };
    let placed = Placement { devices: Arc::from([device("0"), device("1")]), ..placement(1) };
    servers.commit(Plan { placements: vec![placed], ..servers.plan(&job("web").key(), 1000) });

    let router = router(Some(servers), None);
    let node = get(&router, &format!("/v1/node/{node_id}")).await.json();
    let attribute = |name: &str, value: Value, unit: &str| {
        let mut attribute = json!({ "Float": null, "Int": null, "String": null, "Bool": null, "Unit": unit });
        attribute[name] = value;
        attribute
    };
    assert_eq!(
        node["NodeResources"]["Devices"],
        json!([{
            "Vendor": "nvidia", "Type": "gpu", "Name": "T4",
            "Instances": [
                { "ID": "0", "Healthy": true, "HealthDescription": "", "Locality": { "PciBusID": "0000:01:00.0" } },
                { "ID": "1", "Healthy": true, "HealthDescription": "", "Locality": null },
            ],
            "Attributes": {
                "memory": attribute("Int", json!(15), "GiB"),
                "driver_version": attribute("String", json!("535.129.03"), ""),
            },
        }])
    );
    let alloc = get(&router, &format!("/v1/allocation/{}", uuid(1))).await.json();
    assert_eq!(
        alloc["AllocatedResources"]["Tasks"]["app"]["Devices"],
        json!([{ "Vendor": "nvidia", "Type": "gpu", "Name": "T4", "DeviceIDs": ["0", "1"] }])
    );
}

#[tokio::test]
async fn an_evaluation_omits_empty_fields() {
    let router = router(Some(small_cluster()), None);
    assert_eq!(
        get(&router, &format!("/v1/evaluation/{}", uuid(1000))).await.json(),
        json!({
            "ID": uuid(1000), "Namespace": "default", "Priority": 50, "Type": "service",
            "TriggeredBy": "job-register", "JobID": "web", "JobModifyIndex": 3, "Status": "pending",
            "CreateIndex": 3, "ModifyIndex": 3,
            "CreateTime": 1_893_456_002_000_000_000_i64, "ModifyTime": 1_893_456_002_000_000_000_i64,
        })
    );
}

#[tokio::test]
async fn lists_show_every_field_of_their_rows() {
    let router = router(Some(small_cluster()), None);
    let jobs = get(&router, "/v1/jobs").await.json();
    let keys: Vec<_> = jobs[0].as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(
        keys,
        [
            "CreateIndex",
            "Datacenters",
            "ID",
            "JobModifyIndex",
            "JobSummary",
            "ModifyIndex",
            "Multiregion",
            "Name",
            "Namespace",
            "NodePool",
            "ParameterizedJob",
            "ParentID",
            "Periodic",
            "Priority",
            "Status",
            "StatusDescription",
            "Stop",
            "SubmitTime",
            "Type",
        ]
    );
    let nodes = get(&router, "/v1/nodes?resources=true").await.json();
    assert_eq!(nodes[0]["NodeResources"]["Cpu"]["CpuShares"], 4000);
    assert_eq!(nodes[0]["Status"], "ready");
    assert!(get(&router, "/v1/nodes").await.json()[0].get("NodeResources").is_none());
    let allocs = get(&router, "/v1/job/web/allocations").await.json();
    assert_eq!(allocs.as_array().unwrap().len(), 2);
    assert!(allocs[0]["RescheduleTracker"].is_null());
    assert_eq!(get(&router, "/v1/jobs?namespace=none").await.body, "[]");
}

#[tokio::test]
async fn a_nodes_secret_is_never_shown() {
    let router = router(Some(small_cluster()), None);
    let node = get(&router, &format!("/v1/node/{}", uuid(2))).await.json();
    assert_eq!(node["SecretID"], "");
    assert_eq!(node["Name"], "node-1");
    assert_eq!(node["LastDrain"], json!(null));
}

#[tokio::test]
async fn pages_filters_and_prefixes_work_together() {
    let servers = Servers::new();
    for (eval, id) in (100..).zip(["a", "b", "c", "ab"]) {
        servers.register(job(id), eval);
    }
    servers.place("a", 100, &[1, 2, 3]);
    let router = router(Some(servers), None);
    let ids = |answer: &super::Answer| {
        let rows = answer.json();
        rows.as_array().unwrap().iter().map(|row| row["ID"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let page = get(&router, "/v1/jobs?per_page=2").await;
    assert_eq!((ids(&page), page.header("x-nomad-nexttoken")), (vec!["a".into(), "ab".into()], "default.b"));
    let page = get(&router, "/v1/jobs?per_page=2&next_token=default.b").await;
    assert_eq!((ids(&page), page.header("x-nomad-nexttoken")), (vec!["b".into(), "c".into()], ""));
    assert_eq!(ids(&get(&router, "/v1/jobs?prefix=a").await), ["a", "ab"]);
    let filtered =
        get(&router, "/v1/jobs?namespace=*&filter=ID+matches+%22%5Eab%3F%24%22+and+Type+%3D%3D+service").await;
    assert_eq!(ids(&filtered), ["a", "ab"]);
    let allocs = get(&router, "/v1/allocations?per_page=2").await;
    assert_eq!(ids(&allocs).len(), 2);
    assert_eq!(allocs.header("x-nomad-nexttoken"), format!("7.{}", uuid(3)));
    let by_job = get(&router, "/v1/allocations?filter=Job.ID+%3D%3D+a+and+NextAllocation+is+empty").await;
    assert_eq!(ids(&by_job).len(), 3);
    assert_eq!(ids(&get(&router, &format!("/v1/allocations?prefix={}", &uuid(2).to_string()[..35])).await).len(), 3);
    assert_eq!(get(&router, "/v1/evaluations/count?filter=JobID+%3D%3D+a").await.json()["Count"], 1);
}

#[tokio::test]
async fn following_the_tokens_of_a_list_visits_each_row_once() {
    let servers = Servers::new();
    servers.register(job("web"), 100);
    // IDs that do not ascend with creation.
    for number in [3, 1, 2] {
        servers.place("web", 100, &[number]);
    }
    let router = router(Some(servers), None);
    let of_eval = format!("/v1/evaluation/{}/allocations", uuid(100));
    for list in ["/v1/allocations", "/v1/job/web/allocations", &*of_eval] {
        for reverse in [false, true] {
            let mut seen = Vec::new();
            let mut token = String::new();
            loop {
                let page = get(&router, &format!("{list}?per_page=1&reverse={reverse}&next_token={token}")).await;
                seen.push(page.json()[0]["ID"].as_str().unwrap().to_owned());
                token = page.header("x-nomad-nexttoken").to_owned();
                if token.is_empty() {
                    break;
                }
            }
            seen.sort();
            assert_eq!(seen, [1, 2, 3].map(|number| uuid(number).to_string()), "{list}, reverse: {reverse}");
        }
    }
}

#[tokio::test]
async fn job_pages_continue_across_namespaces_with_a_common_prefix() {
    let servers = Servers::new();
    for (eval, name) in (100..).zip(["prod", "prod-eu"]) {
        let namespace = NamespaceSpec::named(&name.into());
        servers.write(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
        servers.register(Job { namespace: name.into(), ..job("web") }, eval);
    }
    let router = router(Some(servers), None);
    let first = get(&router, "/v1/jobs?namespace=*&per_page=1").await;
    assert_eq!((&first.json()[0]["Namespace"], first.header("x-nomad-nexttoken")), (&json!("prod"), "prod-eu.web"));
    let second = get(&router, "/v1/jobs?namespace=*&per_page=1&next_token=prod-eu.web").await;
    assert_eq!((&second.json()[0]["Namespace"], second.header("x-nomad-nexttoken")), (&json!("prod-eu"), ""));
}

#[tokio::test]
async fn pretty_answers_are_indented_and_end_with_a_line_end() {
    let router = router(Some(small_cluster()), None);
    assert_eq!(get(&router, "/v1/status/peers?pretty").await.body, "[\n    \"127.0.0.1:4647\"\n]\n");
    assert_eq!(get(&router, "/v1/status/peers?pretty=0").await.body, "[\"127.0.0.1:4647\"]");
}

#[tokio::test]
async fn a_search_finds_the_beginnings_of_ids() {
    let router = router(Some(small_cluster()), None);
    let found = put(&router, "/v1/search", r#"{"Prefix":"we","Context":"all"}"#).await.json();
    assert_eq!((&found["Matches"]["jobs"], &found["Matches"]["nodes"]), (&json!(["web"]), &json!([])));
    assert_eq!(found["Truncations"]["allocs"], false);
    let found = put(&router, "/v1/search", r#"{"Prefix":"0000","Context":"nodes"}"#).await.json();
    assert_eq!(found["Matches"]["nodes"], json!([uuid(2)]));
    assert_eq!(put(&router, "/v1/search", r#"{"Context":"cats"}"#).await.status, 400);
}

#[tokio::test]
async fn leader_regions_namespaces_pools_and_health_are_shown() {
    let router = router(Some(small_cluster()), None);
    assert_eq!(get(&router, "/v1/status/leader").await.json(), json!("127.0.0.1:4647"));
    assert_eq!(get(&router, "/v1/regions").await.json(), json!(["global"]));
    assert_eq!(get(&router, "/v1/namespaces").await.json()[0]["Name"], "default");
    assert_eq!(get(&router, "/v1/namespace/none").await.status, 404);
    assert_eq!(get(&router, "/v1/node/pool/default/nodes").await.json().as_array().unwrap().len(), 1);
    assert_eq!(get(&router, "/v1/node/pool/none/nodes").await.body, "[]");
    let own = get(&router, "/v1/agent/self").await.json();
    assert_eq!((&own["member"]["Name"], &own["stats"]["raft"]["state"]), (&json!("one.global"), &json!("Leader")));
    assert_eq!(get(&router, "/v1/agent/health").await.json(), json!({ "server": { "ok": true, "message": "ok" } }));
    assert_eq!(send(&router, Method::HEAD, "/v1/jobs", "").await.status, 200);
}

#[tokio::test]
async fn allocations_can_be_limited_to_a_node_or_a_job() {
    let servers = small_cluster();
    servers.report(1, orch_model::allocation::ClientStatus::Running, None);
    servers.report(2, orch_model::allocation::ClientStatus::Running, None);
    let router = router(Some(servers), None);
    for (query, expected) in [
        (format!("node_id={}", uuid(2)), &[1, 2][..]),
        (format!("node_id={}", uuid(9)), &[]),
        ("job_id=web&sort=modified".to_owned(), &[2, 1]),
        ("job_id=web&per_page=1".to_owned(), &[1]),
        ("job_id=other".to_owned(), &[]),
    ] {
        let found = get(&router, &format!("/v1/allocations?{query}")).await.json();
        let ids: Vec<_> = found.as_array().unwrap().iter().map(|alloc| alloc["ID"].as_str().unwrap()).collect();
        assert_eq!(ids, expected.iter().map(|number| uuid(*number).to_string()).collect::<Vec<_>>(), "{query}");
    }
}

#[tokio::test]
async fn a_text_that_is_no_id_of_a_node_has_no_allocations() {
    let answer = get(&router(Some(small_cluster()), None), "/v1/node/none/allocations").await;
    assert_eq!((answer.status.as_u16(), answer.body.trim()), (200, "[]"));
}
