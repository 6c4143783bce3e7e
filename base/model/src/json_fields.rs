//! The scalars of the model that can be fields of a struct that derives `GoJson`.

use orch_go_json::{Field, plain_fields};
use schemars::{Schema, SchemaGenerator};

use crate::allocation::{ClientStatus, DesiredStatus, ServiceStatus, TaskRunState};
use crate::deployment::DeploymentStatus;
use crate::diff::DiffType;
use crate::evaluation::EvalStatus;
use crate::ids::{JobId, Namespace, Secret, StateIndex};
use crate::job::JobStatus;
use crate::mesh::{CheckStepKind, IntentionAction};
use crate::node::{Eligibility, NodeStatus};
use crate::sizing::Resource;
use crate::time::{Nanos, Timestamp};

plain_fields!(JobId, Namespace, StateIndex, Nanos, Timestamp, DiffType, Resource);
plain_fields!(ClientStatus, DesiredStatus, ServiceStatus, TaskRunState);
plain_fields!(DeploymentStatus, EvalStatus, JobStatus, NodeStatus, Eligibility);
plain_fields!(IntentionAction, CheckStepKind);

impl Field for Secret<String> {
    fn schema(generator: &mut SchemaGenerator) -> Schema {
        String::schema(generator)
    }
}
