//! Enums for the fields of a job that have a fixed set of values.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Declares an enum whose variants are values in the job specification.
macro_rules! words {
    ($(#[$meta:meta])* $name:ident { $( $(#[$variant_meta:meta])* $variant:ident = $word:literal $(| $alias:literal)* ),* $(,)? }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum $name {
            $( $(#[$variant_meta])* #[serde(rename = $word)] $variant, )*
        }

        impl $name {
            /// All variants.
            pub const ALL: &'static [Self] = &[$( Self::$variant ),*];

            /// The value in a job.
            pub const fn as_str(self) -> &'static str {
                match self { $( Self::$variant => $word ),* }
            }

            /// Parses a value or one of its aliases.
            pub fn parse(word: &str) -> Option<Self> {
                match word {
                    $( $word $(| $alias)* => Some(Self::$variant), )*
                    _ => None,
                }
            }

            /// All values, for error messages.
            pub fn choices() -> String {
                Self::ALL.iter().map(|value| value.as_str()).collect::<Vec<_>>().join(", ")
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

words!(
    /// Type of a job.
    JobType {
        /// Runs `Count` allocations per group until it is stopped.
        Service = "service",
        /// Runs `Count` allocations per group until they complete.
        Batch = "batch",
        /// Runs one allocation per group on every feasible node until it is stopped.
        System = "system",
        /// Runs one allocation per group on every feasible node until they complete.
        Sysbatch = "sysbatch",
    }
);

words!(
    /// Status of a job. Set by the servers.
    JobStatus {
        /// No allocation is running yet.
        Pending = "pending",
        /// Allocations are running or will be placed.
        Running = "running",
        /// The job is stopped, or all allocations have completed.
        Dead = "dead",
    }
);

#[expect(clippy::derivable_impls, reason = "the macro that declares the enum does not mark a variant")]
impl Default for JobStatus {
    fn default() -> Self {
        Self::Pending
    }
}

words!(
    /// What happens when a task has used up its restarts.
    RestartMode {
        /// The task fails.
        Fail = "fail",
        /// The task waits for the next interval.
        Delay = "delay",
    }
);

words!(
    /// Which exits of a main task lead to a restart, in service and system jobs.
    RestartOn {
        /// Every exit.
        Always = "always",
        /// Only failures. A task that exits with 0 by itself is complete.
        Failure = "failure",
    }
);

words!(
    /// The state that the target of a dependency must reach.
    Condition {
        /// It runs at its full count, or has completed.
        Started = "started",
        /// It also passes its checks, and its deployment has found it healthy.
        Healthy = "healthy",
        /// It has ended with success in every instance.
        Completed = "completed",
        /// It has failed after its last attempt.
        Failed = "failed",
        /// It has ended, either way.
        Finished = "finished",
    }
);

words!(
    /// How the delay grows with each replacement of a failed allocation.
    DelayFunction {
        /// The delay stays the same.
        Constant = "constant",
        /// The delay doubles.
        Exponential = "exponential",
        /// The delay is the sum of the last two.
        Fibonacci = "fibonacci",
    }
);

words!(
    /// How the health of an allocation is determined.
    HealthCheck {
        /// By its tasks and its checks.
        Checks = "checks",
        /// By its tasks alone.
        TaskStates = "task_states",
        /// By an operator.
        Manual = "manual",
    }
);

words!(
    /// Operator of a constraint or an affinity.
    Operator {
        /// Equal strings.
        Equal = "=" | "==" | "is",
        /// Different strings, or the attribute does not exist.
        NotEqual = "!=" | "not",
        /// Less than.
        Less = "<",
        /// Less than or equal.
        LessOrEqual = "<=",
        /// Greater than.
        Greater = ">",
        /// Greater than or equal.
        GreaterOrEqual = ">=",
        /// The left operand matches the regular expression.
        Regexp = "regexp",
        /// The left operand satisfies all version constraints. A pre-release satisfies only constraints that name one.
        Version = "version",
        /// The left operand satisfies all SemVer constraints.
        Semver = "semver",
        /// The comma-separated list on the left contains all items on the right.
        SetContainsAll = "set_contains" | "set_contains_all",
        /// The comma-separated list on the left contains at least one item on the right.
        SetContainsAny = "set_contains_any",
        /// The attribute exists.
        IsSet = "is_set",
        /// The attribute does not exist.
        IsNotSet = "is_not_set",
        /// At most one allocation of the job or group per node.
        DistinctHosts = "distinct_hosts",
        /// At most this many allocations of the job or group per value of the attribute.
        DistinctProperty = "distinct_property",
    }
);

words!(
    /// Where a service is registered.
    ServiceProvider {
        /// Consul.
        Consul = "consul",
        /// The cluster itself.
        Nomad = "nomad",
    }
);

words!(
    /// Which allocation to keep when a disconnected node returns: the original or its replacement.
    Reconcile {
        /// The one with the better score.
        BestScore = "best_score",
        /// The one that has run longer.
        LongestRunning = "longest_running",
        /// The original.
        KeepOriginal = "keep_original",
        /// The replacement.
        KeepReplacement = "keep_replacement",
    }
);

words!(
    /// What happens to a task when the rendered text of a template changes.
    ChangeMode {
        /// Nothing.
        Noop = "noop",
        /// The task is restarted.
        Restart = "restart",
        /// The task gets a signal.
        Signal = "signal",
        /// A script runs in the task.
        Script = "script",
        /// The job is updated like by a new version, if variables have changed the text.
        Rollout = "rollout",
    }
);

/// When a task runs, relative to the main tasks of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LifecycleKind {
    /// A main task.
    Main,
    /// Starts before the main tasks, and ends before they start unless it is a sidecar.
    Prestart {
        /// Whether the task keeps running beside the main tasks.
        sidecar: bool,
    },
    /// Starts after the main tasks have started.
    Poststart {
        /// Whether the task keeps running beside the main tasks.
        sidecar: bool,
    },
    /// Starts after the main tasks have stopped.
    Poststop,
}

/// Network mode of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum NetworkMode {
    /// The network of the host.
    Host,
    /// A network namespace that is connected to the host by a bridge: the modes `bridge` and `mesh`.
    Bridge,
    /// A network namespace without a connection.
    None,
    /// A network namespace that is set up by the named CNI network.
    Cni(String),
}

impl NetworkMode {
    /// Parses a mode; an empty text is `Host`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "host" => Some(Self::Host),
            "bridge" | "mesh" => Some(Self::Bridge),
            "none" => Some(Self::None),
            other => other.strip_prefix("cni/").filter(|name| !name.is_empty()).map(|name| Self::Cni(name.to_owned())),
        }
    }
}
