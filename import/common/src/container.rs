//! Containers as other programs run them: without reservations, and restarted for ever.

use orch_model::Nanos;
use orch_model::job::{Constraint, RestartPolicy};

/// What a container reserves unless it says otherwise. Small, because those programs reserve nothing.
pub const DEFAULT_MHZ: i64 = 50;
pub const DEFAULT_MIB: i64 = 64;
/// The least that admission takes.
const MIN_MIB: i64 = 10;
pub const MHZ_OF_CORE: i32 = 1000;

pub const RESTART_DELAY: Nanos = Nanos::from_secs(1);

/// The driver of the tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Engine {
    #[default]
    Docker,
    Podman,
}

impl Engine {
    /// The name of the driver, and of the engine's command.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Docker => orch_model::driver::DOCKER.name,
            Self::Podman => orch_model::driver::PODMAN.name,
        }
    }

    /// The name under which the engine pulls `image`. Podman does not assume Docker Hub.
    pub fn qualified(self, image: String) -> String {
        match image.split_once('/') {
            _ if self == Self::Docker => image,
            Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => image,
            Some(_) => format!("docker.io/{image}"),
            None => format!("docker.io/library/{image}"),
        }
    }
}

/// Rounded up; `None` for 0 and -1, which are no limit.
pub fn mebibytes(bytes: i64) -> Option<i64> {
    (bytes > 0).then(|| ((bytes - 1) / (1 << 20) + 1).max(MIN_MIB))
}

/// The default policy would pause for half an hour after the second failure.
pub fn endless_restarts(delay: Nanos) -> RestartPolicy {
    const RESTARTS_A_MINUTE: i64 = 10;
    RestartPolicy {
        attempts: Some(RESTARTS_A_MINUTE),
        interval: Some(Nanos(delay.0.saturating_mul(RESTARTS_A_MINUTE)).max(Nanos::from_secs(60))),
        delay: Some(delay),
        mode: "delay".to_owned(),
        ..RestartPolicy::default()
    }
}

pub fn constraint(attribute: &str, operator: &str, value: &str) -> Constraint {
    Constraint { l_target: attribute.to_owned(), operand: operator.to_owned(), r_target: value.to_owned() }
}
