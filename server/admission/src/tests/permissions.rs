//! Settings of isolated tasks that need the permission of a node's operator.

use orch_model::driver::Permission;
use orch_model::node::DriverInfo;
use orch_model::testing::node;
use orch_state::commands::RegisterNode;
use serde_json::json;

use super::*;
use crate::risks::Survey;

/// A cluster with a node for each list of permissions.
fn cluster(permitted: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(RULES);
    cluster.settings.drivers.push("exec");
    for (number, names) in (1..).zip(permitted) {
        let mut description = node(number).description();
        let attributes = [(Permission::attribute("exec"), (*names).to_owned())].into();
        description.drivers.insert("exec".into(), DriverInfo { attributes, detected: true, ..DriverInfo::default() });
        let node_id = node(number).build().id;
        let server = orch_model::RaftId(1);
        cluster.write(Command::RegisterNode(RegisterNode {
            node_id,
            description: description.into(),
            server,
            seed: 1,
        }));
    }
    cluster
}

fn adding(capabilities: &[&str]) -> Job {
    let mut job = job("reader", 1);
    let task = &mut job.task_groups[0].tasks[0];
    task.driver = "exec".into();
    task.config = serde_json::from_value(json!({"command": "cat", "cap_add": capabilities})).unwrap();
    job
}

fn admitted(cluster: &Cluster, job: Job) -> Job {
    cluster.admit_as(&Acl::management(), job).unwrap().into_command(cluster.next_eval_id()).job
}

/// The permissions that the task's constraints ask for.
fn bound(job: &Job) -> Vec<&str> {
    job.task_groups[0].tasks[0].constraints.iter().map(|constraint| constraint.r_target.as_str()).collect()
}

#[test]
fn a_request_that_no_node_permits_is_refused_with_the_line_that_does() {
    let errors = cluster(&["", "chown"]).errors(adding(&["chown", "dac_override"]));
    let line = r#"`allow_caps = ["net_bind_service", "dac_override"]` in the `config` of the node's `plugin "exec"`"#;
    assert!(errors.len() == 1 && errors[0].contains(line), "{errors:?}");
}

#[test]
fn a_new_request_binds_the_task_to_nodes_that_permit_it_even_before_there_are_any() {
    for nodes in [&["", "chown"][..], &[]] {
        let mut cluster = cluster(nodes);
        let first = admitted(&cluster, adding(&["chown"]));
        assert_eq!(bound(&first), ["chown"]);
        cluster.store(first.clone());
        // Leaving out the constraint does not make the request a kept one.
        assert_eq!(admitted(&cluster, adding(&["chown"])), first);
        assert_eq!(admitted(&cluster, orch_model::admission::read_back(first.clone())), first);
    }
}

#[test]
fn a_stored_task_keeps_its_requests_and_is_listed_but_gets_no_other() {
    let mut cluster = cluster(&["chown"]);
    cluster.store(adding(&["setuid"]));
    assert_eq!(Survey::new(&cluster.state).risks(&adding(&["setuid"])).len(), 1);
    assert!(cluster.warnings(adding(&["setuid"])).contains("cap_add \"setuid\" needs"));
    assert_eq!(bound(&admitted(&cluster, adding(&["setuid", "chown"]))), ["chown"]);
    assert_eq!(cluster.errors(adding(&["setuid", "fowner"])).len(), 1);

    let mut copied = adding(&["setuid"]);
    copied.task_groups[0].tasks[0].name = "other".into();
    assert_eq!(cluster.errors(copied).len(), 1);
}
