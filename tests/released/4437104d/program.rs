//! A program for `orch-api` of this release. If it no longer compiles, mend the crate, not this file.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::acl::AclPolicy;
use orch_api::client::{Address, InvalidAddress, LockOperation, VariableWritten};
use orch_api::job::{JobDispatchRequest, JobParseRequest, JobRegisterRequest};
use orch_api::variable::VariableLock;
use orch_api::{Client, Config, Namespace, NodePool, QueryOptions, Variable};
use orch_model::Nanos;

const JOB: &str = r#"
job "second" {
  namespace = "apps"
  node_pool = "edge"
  type      = "batch"
  parameterized {}
  group "main" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
"#;

pub(crate) async fn run(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    assert!(matches!("https://orch.test".parse::<Address>(), Err(InvalidAddress::Tls(_))));
    assert!(Address::of_https(address).is_none());
    let client = Client::new(Config { address: address.parse()?, ..Config::default() }).in_namespace("apps");
    client.put_namespace(&Namespace { name: "apps".into(), ..Default::default() }).await?;
    client.put_node_pool(&NodePool { name: "edge".into(), ..Default::default() }).await?;

    let items = BTreeMap::from([("password".to_owned(), "sesame".to_owned())]);
    let variable = Variable { path: "db/main".into(), items, ..Default::default() };
    assert!(done(client.put_variable(&variable, Some(0)).await?).is_some());
    assert!(done(client.put_variable(&variable, Some(0)).await?).is_none());
    assert_eq!(client.variable("db/main", &QueryOptions::default()).await?.0.items, variable.items);
    let lock = VariableLock { id: String::new(), ttl: Nanos::from_secs(300), lock_delay: Nanos::from_secs(10) };
    let locked = client.lock_variable(&Variable { lock: Some(lock), ..variable }, LockOperation::Acquire).await?;
    assert!(done(locked).and_then(|held| held.lock).is_some_and(|lock| !lock.id.is_empty()));

    let job = client.parse_job(&JobParseRequest { job_hcl: JOB.into(), ..Default::default() }).await?;
    client.register_job(&JobRegisterRequest { job: Some(Arc::new(job)), ..Default::default() }).await?;
    let request = JobDispatchRequest { job_id: "second".into(), ..Default::default() };
    let child = client.dispatch_job("second", &request, "once").await?.dispatched_job_id;
    assert_eq!(client.dispatch_job("second", &request, "once").await?.dispatched_job_id, child);
    assert_eq!(client.job(&child, &QueryOptions::default()).await?.0.parent_id, "second");

    // The agent has no access control.
    let policy = AclPolicy { name: "readers".into(), rules: "node { policy = \"read\" }".into(), ..Default::default() };
    assert!(client.put_acl_policy(&policy).await.is_err_and(|error| error.is_refusal() && !error.is_tls()));
    Ok(())
}

fn done(written: VariableWritten) -> Option<Variable> {
    match written {
        VariableWritten::Done(variable) => Some(variable),
        VariableWritten::Conflict(_) => None,
    }
}
