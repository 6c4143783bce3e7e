//! Namespaces and node pools.

use orch_model::namespace::NamespaceSpec;
use orch_model::node_pool::NodePool;
use orch_model::operator::Algorithm;

use super::*;

fn job_in(id: &str, namespace: &str, pool: &str) -> Job {
    Job { namespace: namespace.into(), node_pool: pool.into(), ..testing::job(id, 1) }
}

fn node_in(pool: &str) -> NodeDescription {
    NodeDescription { node_pool: pool.into(), ..testing::node(9).description() }
}

fn raise(log: &mut Log) {
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
}

#[test]
fn raising_the_rules_creates_the_namespaces_and_pools_that_records_name() {
    let mut log = Log::with_nodes(1);
    log.register(job_in("web", "apps", "edge"), 1);
    log.apply(register_node(9, node_in("gpu")));
    assert!(!log.state.has_partitions());
    raise(&mut log);
    let namespaces: Vec<_> = log.state.namespaces().map(|namespace| namespace.name.to_string()).collect();
    assert_eq!(namespaces, ["apps", "default"]);
    let pools: Vec<_> = log.state.node_pools().map(|pool| pool.name.clone()).collect();
    assert_eq!(pools, ["all", "default", "edge", "gpu"]);
    let created = log.index;
    raise(&mut log);
    assert_eq!(log.state.table_index(crate::Table::Namespaces), StateIndex(created), "they are created once");
}

#[test]
fn a_job_needs_an_existing_namespace_and_pool_but_a_node_creates_its_pool() {
    let mut log = Log::with_nodes(1);
    raise(&mut log);
    for job in [job_in("a", "apps", "default"), job_in("a", "default", "gpu")] {
        assert_eq!(rejected(&log.register(job, 1)), Some(RejectionKind::Invalid));
    }
    log.apply(register_node(9, node_in("gpu")));
    assert_eq!(rejected(&log.register(job_in("a", "default", "gpu"), 1)), None);
    let namespace = NamespaceSpec::named(&"apps".into());
    log.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    assert_eq!(rejected(&log.register(job_in("a", "apps", "default"), 2)), None);
}

#[test]
fn only_empty_namespaces_and_pools_can_be_deleted() {
    let mut log = Log::with_nodes(1);
    log.register(job_in("web", "apps", "edge"), 1);
    raise(&mut log);
    let delete_pool = |name: &str| Command::DeleteNodePool(DeleteNodePool { name: name.into() });
    let delete = |name: &str| Command::DeleteNamespace(DeleteNamespace { name: name.into() });
    assert_eq!(rejected(&log.apply(delete("apps"))), Some(RejectionKind::Conflict));
    assert_eq!(rejected(&log.apply(delete_pool("edge"))), Some(RejectionKind::Conflict));
    let job = JobKey::new(&"apps".into(), &"web".into());
    let stop = DeregisterJob {
        job,
        purge: true,
        eval_id: eval_id(2),
        eval_priority: None,
        no_shutdown_delay: false,
        submitter: None,
    };
    log.apply(Command::DeregisterJob(stop));
    assert_eq!(rejected(&log.apply(delete("apps"))), None);
    assert_eq!(rejected(&log.apply(delete_pool("edge"))), None);
    assert_eq!(rejected(&log.apply(delete("default"))), Some(RejectionKind::Invalid));
    assert_eq!(rejected(&log.apply(delete_pool("all"))), Some(RejectionKind::Invalid));
}

#[test]
fn a_pool_can_have_its_own_scheduling_algorithm() {
    let mut log = Log::with_nodes(1);
    raise(&mut log);
    let pool = NodePool { algorithm: Some(Algorithm::Spread), ..NodePool::named("gpu") };
    log.apply(Command::PutNodePool(PutNodePool { pool }));
    assert_eq!(
        (log.state.algorithm_of("gpu"), log.state.algorithm_of("default")),
        (Algorithm::Spread, Algorithm::Binpack)
    );
    assert!(!log.state.oversubscribes_memory("gpu"));
}

#[test]
fn a_job_is_rejected_if_its_namespace_no_longer_permits_its_driver() {
    let mut log = Log::with_nodes(1);
    raise(&mut log);
    let job = job_in("web", "default", "default");
    assert_eq!(rejected(&log.register(job.clone(), 1)), None);
    let mut namespace = NamespaceSpec::named(&"default".into());
    namespace.task_drivers.not = vec![job.task_groups[0].tasks[0].driver.clone()];
    log.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    assert_eq!(rejected(&log.register(Job { priority: 70, ..job }, 2)), Some(RejectionKind::Invalid));
}
