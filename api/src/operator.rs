//! Types for operators: Raft members, scheduler settings, and the brake on node loss.

use orch_go_json::GoJson;
use orch_model::operator::{Preemption, SchedulerConfig, UnknownAlgorithm};
use orch_model::{Nanos, StateIndex};
use serde_json::Value;

use crate::json::Time;

/// The members of Raft.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RaftConfiguration {
    /// The members.
    pub servers: Vec<RaftServer>,
    /// The index of this configuration.
    pub index: u64,
}

/// A member of Raft.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RaftServer {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub node: String,
    /// Its RPC address.
    pub address: String,
    /// Whether it leads.
    pub leader: bool,
    /// Whether it votes.
    pub voter: bool,
    /// The version of the protocol.
    pub raft_protocol: String,
}

/// How the leader maintains the set of servers.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AutopilotConfiguration {
    /// Whether a dead server is removed once another has replaced it.
    pub cleanup_dead_servers: bool,
    /// Time without a response after which a server is dead, such as `30s`. It cannot be changed.
    pub last_contact_threshold: Value,
    /// Number of log entries that a new server may lack when it gets its vote.
    pub max_trailing_logs: u64,
    /// Number of voters that the removal of dead servers leaves at least.
    pub min_quorum: u16,
    /// Time that a new server waits for its vote after it has caught up. Always `0s`.
    pub server_stabilization_time: Value,
    /// Always `false`.
    pub enable_redundancy_zones: bool,
    /// Has no meaning without upgrade migrations.
    pub disable_upgrade_migration: bool,
    /// Always `false`.
    pub enable_custom_upgrades: bool,
    /// Index of the first change; 0 while the servers' configuration files apply.
    pub create_index: u64,
    /// Index of the last change.
    pub modify_index: u64,
}

/// Health of the servers, as the leader sees it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AutopilotHealth {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// Number of healthy voters that can fail without the loss of the quorum.
    pub failure_tolerance: u64,
    /// The servers.
    pub servers: Vec<ServerHealth>,
    /// ID of the leader.
    pub leader: String,
    /// IDs of the voters.
    pub voters: Vec<String>,
}

/// Health of a server.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ServerHealth {
    /// Its Raft ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name and region.
    pub name: String,
    /// Its RPC address.
    pub address: String,
    /// `alive` if it responds, otherwise `failed`.
    pub serf_status: String,
    /// Its version of orch.
    pub version: String,
    /// Whether it leads.
    pub leader: bool,
    /// Time since its last response to the leader, such as `35ms`.
    pub last_contact: String,
    /// The leader's term; 0 if the server has not responded in it.
    pub last_term: u64,
    /// Index of the last log entry that it is known to have.
    pub last_index: u64,
    /// Whether it responds, and keeps up with the log.
    pub healthy: bool,
    /// Whether it votes.
    pub voter: bool,
    /// When `Healthy` last changed, or the leader was elected.
    pub stable_since: Time,
}

/// Result of a transfer of leadership.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TransferLeadership {
    /// The old leader.
    pub from: RaftServer,
    /// The new leader.
    pub to: RaftServer,
    /// Whether the new leader already led.
    pub noop: bool,
    /// Error; `null` if there is none.
    pub err: Option<String>,
}

/// The scheduler's configuration, with the metadata of the response.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SchedulerConfigurationResponse {
    /// The configuration.
    pub scheduler_config: SchedulerConfiguration,
    /// Index of the response.
    pub index: u64,
    /// Time since the server last heard from the leader, in nanoseconds.
    pub last_contact: i64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// The scheduler's configuration.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SchedulerConfiguration {
    /// `binpack` or `spread`.
    pub scheduler_algorithm: String,
    /// Job types that may preempt allocations of lower priority.
    pub preemption_config: PreemptionConfig,
    /// Whether tasks may use memory up to `memory_max`.
    pub memory_oversubscription_enabled: bool,
    /// Whether registering jobs is rejected.
    pub reject_job_registration: bool,
    /// Whether evaluations are paused.
    pub pause_eval_broker: bool,
    /// For compatibility: the scheduler evaluates every node.
    pub node_limit_for_feasibility_checks: u64,
    /// Index of the first change.
    pub create_index: u64,
    /// Index of the last change.
    pub modify_index: u64,
}

/// Job types that may preempt allocations of lower priority.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PreemptionConfig {
    /// System jobs.
    pub system_scheduler_enabled: bool,
    /// Sysbatch jobs.
    pub sys_batch_scheduler_enabled: bool,
    /// Batch jobs.
    pub batch_scheduler_enabled: bool,
    /// Service jobs.
    pub service_scheduler_enabled: bool,
}

/// The result of setting the cluster's time to that of the servers' clocks.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct ClockReset {
    /// How far the time has moved; negative if it went back.
    pub step: Nanos,
}

/// The brake that holds nodes back from being given up when many fall silent together.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct BrakeStatus {
    /// How many nodes may be given up now; a part of one is still filling.
    pub tokens: f64,
    /// How many may be given up at once.
    pub capacity: f64,
    /// How long an empty bucket takes to fill.
    pub refill_period: Nanos,
    /// How long a node is held back at most.
    pub hold: Nanos,
    /// The nodes that are held back, longest first.
    pub held: Vec<HeldNode>,
}

/// A node that is silent and was not given up yet.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HeldNode {
    /// The node.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// Since when it is held back.
    pub since: Time,
}

/// Whether a conditional write of the scheduler's settings took place.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SchedulerSetResponse {
    /// Whether it did.
    pub updated: bool,
    /// The index of the write.
    pub index: u64,
    /// Names a setting that has no effect.
    #[json(omit_empty)]
    pub warnings: String,
}

impl SchedulerConfiguration {
    pub fn of(config: &SchedulerConfig) -> Self {
        let SchedulerConfig {
            algorithm,
            memory_oversubscription,
            reject_job_registration,
            pause_eval_broker,
            preemption,
            create_index,
            modify_index,
        } = config;
        Self {
            scheduler_algorithm: algorithm.as_str().to_owned(),
            preemption_config: PreemptionConfig {
                system_scheduler_enabled: preemption.system,
                sys_batch_scheduler_enabled: preemption.sysbatch,
                batch_scheduler_enabled: preemption.batch,
                service_scheduler_enabled: preemption.service,
            },
            memory_oversubscription_enabled: *memory_oversubscription,
            reject_job_registration: *reject_job_registration,
            pause_eval_broker: *pause_eval_broker,
            node_limit_for_feasibility_checks: 100,
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }

    /// The configuration to store. An empty algorithm means the default; an unknown one is an error.
    pub fn to_model(&self) -> Result<SchedulerConfig, UnknownAlgorithm> {
        let algorithm = if self.scheduler_algorithm.is_empty() {
            orch_model::operator::Algorithm::default()
        } else {
            self.scheduler_algorithm.parse()?
        };
        Ok(SchedulerConfig {
            algorithm,
            memory_oversubscription: self.memory_oversubscription_enabled,
            reject_job_registration: self.reject_job_registration,
            pause_eval_broker: self.pause_eval_broker,
            preemption: Preemption {
                system: self.preemption_config.system_scheduler_enabled,
                sysbatch: self.preemption_config.sys_batch_scheduler_enabled,
                batch: self.preemption_config.batch_scheduler_enabled,
                service: self.preemption_config.service_scheduler_enabled,
            },
            create_index: StateIndex(self.create_index),
            modify_index: StateIndex(self.modify_index),
        })
    }
}
