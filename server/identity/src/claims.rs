//! The claims of a token.

use std::collections::BTreeMap;

use orch_model::job::WorkloadIdentity;
use orch_model::{AllocId, Allocation, JobId, Namespace, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The claims of a token, under Nomad's names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    #[serde(default, skip_serializing_if = "Audience::is_empty")]
    pub aud: Audience,
    /// When it ends, in seconds since 1970. Without that it is valid as long as its allocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    pub iat: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
    pub jti: Uuid,
    pub nbf: i64,
    /// `region:namespace:job:group:task:identity`.
    pub sub: String,
    #[serde(flatten)]
    pub workload: WorkloadClaims,
    /// What the names of `extra_claims` stand for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extra_claims: BTreeMap<String, String>,
}

/// The task or service that a token belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadClaims {
    #[serde(rename = "nomad_namespace")]
    pub namespace: Namespace,
    /// The parent of a dispatched or periodic job.
    #[serde(rename = "nomad_job_id")]
    pub job_id: JobId,
    #[serde(rename = "nomad_allocation_id")]
    pub alloc_id: AllocId,
    #[serde(rename = "nomad_task", default, skip_serializing_if = "String::is_empty")]
    pub task: String,
    /// Set in place of the task, in the token of a service.
    #[serde(rename = "nomad_service", default, skip_serializing_if = "String::is_empty")]
    pub service: String,
}

/// Who accepts a token: one name is written as text, several as a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Audience {
    #[default]
    Anyone,
    One(String),
    Several(Vec<String>),
}

impl Audience {
    fn of(names: &[String]) -> Self {
        match names {
            [] => Self::Anyone,
            [one] => Self::One(one.clone()),
            several => Self::Several(several.to_vec()),
        }
    }

    fn is_empty(&self) -> bool {
        *self == Self::Anyone
    }

    /// Whether the token is meant for `name`.
    pub fn includes(&self, name: &str) -> bool {
        match self {
            Self::Anyone => true,
            Self::One(one) => one == name,
            Self::Several(several) => several.iter().any(|one| one == name),
        }
    }
}

/// The part of an allocation that an identity belongs to, by name.
#[derive(Debug, Clone, Copy)]
pub enum Holder<'a> {
    Task(&'a str),
    Service(&'a str),
}

/// The claims of an identity as of `now`.
pub fn claims_of(
    alloc: &Allocation,
    holder: Holder<'_>,
    identity: &WorkloadIdentity,
    region: &str,
    issuer: Option<&str>,
    now: Timestamp,
) -> Claims {
    let job = &alloc.job;
    let (name, task, service) = match holder {
        Holder::Task(name) => (name, name, ""),
        Holder::Service(name) => (name, "", name),
    };
    let job_id = orch_model::JobId::from(job.submitted_id());
    let group = alloc.task_group().map_or("", |group| group.name.as_str());
    let now = now.0.div_euclid(1_000_000_000);
    // At least a second, because zero stands for no end.
    let lifetime = (identity.ttl.0.max(0) + 999_999_999) / 1_000_000_000;
    Claims {
        aud: Audience::of(&identity.audience),
        exp: (lifetime > 0).then(|| now + lifetime),
        iat: now,
        iss: issuer.map(str::to_owned),
        jti: Uuid::new_v4(),
        nbf: now,
        sub: [region, job.namespace.as_str(), job_id.as_str(), group, name, &identity.name].join(":"),
        workload: WorkloadClaims {
            namespace: job.namespace.clone(),
            job_id,
            alloc_id: alloc.id,
            task: task.to_owned(),
            service: service.to_owned(),
        },
        extra_claims: BTreeMap::new(),
    }
}
