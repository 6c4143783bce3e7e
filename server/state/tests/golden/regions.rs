//! A joined region, records that are replicated from it, and a rollout that waits for it.

use orch_model::acl::{AclPolicy, SecretHash};
use orch_model::region::{
    OnFailure, OrderedRequest, RegionDescription, RegionPhase, RegionServer, RegionToken, RolloutId, RolloutOrder,
};
use orch_state::region_rollout::{RegionRollout, RegionalChange};

use super::*;

pub(super) fn commands() -> Vec<Command> {
    let token = RegionToken { secret: [1; 32], region: "west".into(), expires_at: Timestamp(i64::MAX), used_by: None };
    let description = RegionDescription {
        name: "west".into(),
        cluster_id: uuid(78).to_string(),
        servers: vec![RegionServer { rpc_addr: "192.0.2.1:4647".into(), ..RegionServer::default() }],
        roots: vec![[2; 32]],
        revoked_keys: vec![[3; 32]],
        is_open: false,
    };
    let changes = vec![ReplicatedChange::PutPolicy(AclPolicy { name: "replicated".into(), ..AclPolicy::default() })];
    let id = RolloutId { stamp: Timestamp(1), unique: uuid(950) };
    let order = RolloutOrder {
        job: key("far"),
        id,
        regions: vec!["west".into(), "global".into()],
        max_parallel: 1,
        on_failure: OnFailure::FailAll,
        author: Some(SecretHash([4; 32])),
        request: OrderedRequest::Register { body: "{}".into() },
    };
    let register = RegisterJob::new(testing::job("far", 1), EvalId::from_uuid(uuid(951)));
    let rollout = Box::new(RegionRollout::new(order, "global".into(), RegionalChange::Register(register.into())));
    let phase = RegionPhase::Failed("unhealthy".into());
    vec![
        Command::ChangeRegion(Box::new(ChangeRegion::CreateToken(token))),
        Command::ChangeRegion(Box::new(ChangeRegion::Join { description, token: Some([1; 32]) })),
        Command::Replicate(Replicate { region: "west".into(), changes, completes: Some(StateIndex(9)) }),
        Command::ChangeRollout(ChangeRollout::Begin { rollout, enforce_index: None }),
        Command::ChangeRollout(ChangeRollout::Report { job: key("far"), id, region: "west".into(), phase }),
    ]
}
