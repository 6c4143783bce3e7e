//! Lowers resource limits that the host refuses: a container starts with what the host allows instead, and a warning.

use bollard::models::{ContainerCreateBody, ResourcesUlimits};

/// Names of the `RLIMIT_*` constants by value: error messages of runtimes contain the value.
const RLIMIT_NAMES: [&str; 16] = [
    "cpu",
    "fsize",
    "data",
    "stack",
    "core",
    "rss",
    "nproc",
    "nofile",
    "memlock",
    "as",
    "locks",
    "sigpending",
    "msgqueue",
    "nice",
    "rtprio",
    "rttime",
];

/// Limits of this process. The engine is assumed to have the same.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HostLimits {
    pub(crate) oom_score_adj: i64,
    /// Hard limit of an `RLIMIT_*` constant, if it is known.
    pub(crate) hard_limit: fn(usize) -> Option<i64>,
}

/// Lowers the limit in `body` that made the start fail with `error`.
///
/// Returns a warning for the user, or `None` if the start failed for another reason.
pub(crate) fn clamp(error: &str, body: &mut ContainerCreateBody, allowed: HostLimits) -> Option<String> {
    let host = body.host_config.as_mut()?;
    let error = error.to_ascii_lowercase();
    let is_denied = ["operation not permitted", "permission denied"].iter().any(|part| error.contains(part));
    if let Some(number) = number_after(&error, "rlimit type ").filter(|_| is_denied) {
        let ulimits = host.ulimits.as_mut()?;
        let name = RLIMIT_NAMES.get(number)?;
        let index = ulimits.iter().position(|limit| limit.name.as_deref() == Some(name))?;
        let requested = ulimits.get(index)?.clone();
        let lower = |hard: &i64| *hard < requested.hard.map_or(i64::MAX, unlimited);
        let Some(hard) = (allowed.hard_limit)(number).filter(lower) else {
            // This process could set the limit, so the engine's limit must be lower. Its value is unknown: the
            // container inherits it.
            ulimits.remove(index);
            return Some(format!("the host does not allow the ulimit {name}: the engine's own limit applies"));
        };
        let soft = requested.soft.map_or(hard, unlimited).min(hard);
        *ulimits.get_mut(index)? = ResourcesUlimits { name: requested.name, soft: Some(soft), hard: Some(hard) };
        return Some(format!("the host does not allow the ulimit {name}: it was lowered to {soft}:{hard}"));
    }
    // A runtime that may not lower the score crashes without naming the reason.
    let is_oom_score = error.contains("can't get final child's pid from pipe") || error.contains("oom_score_adj");
    let requested = host.oom_score_adj.filter(|score| is_oom_score && *score < allowed.oom_score_adj)?;
    host.oom_score_adj = Some(allowed.oom_score_adj);
    Some(format!("the host does not allow an oom_score_adj of {requested}: it was set to {}", allowed.oom_score_adj))
}

/// -1 stands for no limit.
fn unlimited(limit: i64) -> i64 {
    if limit == -1 { i64::MAX } else { limit }
}

fn number_after(text: &str, prefix: &str) -> Option<usize> {
    let rest = text.split_once(prefix)?.1;
    rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

impl HostLimits {
    pub(crate) fn of_this_process() -> Self {
        let pid = i32::try_from(std::process::id()).unwrap_or(0);
        let oom_score_adj = orch_host::oom::get(pid).map_or(0, i64::from);
        Self { oom_score_adj, hard_limit }
    }
}

/// Hard limit of this process for an `RLIMIT_*` constant.
fn hard_limit(number: usize) -> Option<i64> {
    let limits = orch_host::limits::OriginalLimits::capture().to_string();
    let prefix = format!("{number}:");
    let hard = limits.split(',').find(|entry| entry.starts_with(&prefix))?.rsplit(':').next()?;
    // `RLIM_INFINITY` does not fit into an `i64`.
    hard.parse().ok()
}

#[cfg(test)]
mod tests {
    use bollard::models::HostConfig;

    use super::*;

    const RLIMIT: &str = "OCI runtime create failed: error setting rlimit type 7: operation not permitted: unknown";
    const OOM: &str = "unable to start container process: can't get final child's PID from pipe: EOF: unknown";

    fn body(ulimits: &[(&str, i64, i64)], oom_score_adj: i64) -> ContainerCreateBody {
        let ulimits = ulimits.iter().map(|(name, soft, hard)| ResourcesUlimits {
            name: Some((*name).to_owned()),
            soft: Some(*soft),
            hard: Some(*hard),
        });
        let host = HostConfig {
            ulimits: Some(ulimits.collect()),
            oom_score_adj: Some(oom_score_adj),
            ..HostConfig::default()
        };
        ContainerCreateBody { host_config: Some(host), ..ContainerCreateBody::default() }
    }

    fn allowed() -> HostLimits {
        HostLimits { oom_score_adj: -5, hard_limit: |number| (number == 7).then_some(1_000) }
    }

    fn open_files(body: &ContainerCreateBody) -> Option<(Option<i64>, Option<i64>)> {
        let ulimits = body.host_config.as_ref()?.ulimits.as_ref()?;
        let limit = ulimits.iter().find(|limit| limit.name.as_deref() == Some("nofile"))?;
        Some((limit.soft, limit.hard))
    }

    #[test]
    fn limits_are_lowered_to_what_the_host_allows() {
        let mut raised = body(&[("core", 0, 0), ("nofile", 500, 9_000)], 0);
        let warning = clamp(RLIMIT, &mut raised, allowed()).unwrap();
        assert!(warning.contains("nofile") && warning.contains("500:1000"), "{warning}");
        assert_eq!(open_files(&raised), Some((Some(500), Some(1_000))));
        let mut unlimited = body(&[("nofile", -1, -1)], 0);
        clamp(RLIMIT, &mut unlimited, allowed()).unwrap();
        assert_eq!(open_files(&unlimited), Some((Some(1_000), Some(1_000))));
        // If that is refused too, the engine's limit is lower than ours.
        clamp(RLIMIT, &mut unlimited, allowed()).unwrap();
        assert_eq!(open_files(&unlimited), None);
        assert_eq!(clamp(RLIMIT, &mut unlimited, allowed()), None);
    }

    #[test]
    fn a_refused_oom_score_is_replaced_by_that_of_this_process() {
        let mut lowered = body(&[], -900);
        assert!(clamp(OOM, &mut lowered, allowed()).unwrap().contains("-900"));
        assert_eq!(lowered.host_config.as_ref().unwrap().oom_score_adj, Some(-5));
        assert_eq!(clamp(OOM, &mut lowered, allowed()), None, "it failed for another reason");
    }

    #[test]
    fn other_errors_change_no_limit() {
        let mut requested = body(&[("nofile", 500, 9_000)], -900);
        let before = requested.clone();
        assert_eq!(clamp("exec: \"/no/such\": stat: no such file", &mut requested, allowed()), None);
        assert_eq!(requested, before);
    }

    #[test]
    fn limits_of_this_process_are_read() {
        assert!(hard_limit(7).is_some_and(|limit| limit > 0));
        assert_eq!(hard_limit(99), None);
    }
}
