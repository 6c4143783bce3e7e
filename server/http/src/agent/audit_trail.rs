//! An agent's audit log, and the filters that keep requests out of it.

use orch_acl::Glob;
use orch_api::Time;
use orch_audit::{AuditError, AuditLog};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::clock::now;

/// When a record is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditStage {
    OperationReceived,
    OperationComplete,
}

impl AuditStage {
    pub const ALL: [Self; 2] = [Self::OperationReceived, Self::OperationComplete];

    pub const fn name(self) -> &'static str {
        match self {
            Self::OperationReceived => "OperationReceived",
            Self::OperationComplete => "OperationComplete",
        }
    }
}

/// Requests that are not recorded: those that match all three lists. An empty list matches everything.
#[derive(Debug, Clone, Default)]
pub struct AuditFilter {
    /// Paths; `*` stands for any text.
    pub endpoints: Vec<String>,
    pub stages: Vec<AuditStage>,
    /// Methods.
    pub operations: Vec<String>,
}

impl AuditFilter {
    pub(crate) fn drops(&self, stage: AuditStage, method: &str, path: &str) -> bool {
        let any = |list: &[String], matches: &dyn Fn(&str) -> bool| {
            list.is_empty() || list.iter().any(|entry| matches(entry))
        };
        (self.stages.is_empty() || self.stages.contains(&stage))
            && any(&self.operations, &|operation| operation == "*" || operation.eq_ignore_ascii_case(method))
            && any(&self.endpoints, &|pattern| Glob::new(pattern).matches(path))
    }
}

/// Writes the requests of an agent's users to its audit log.
#[derive(Debug)]
pub struct AuditTrail {
    pub log: AuditLog,
    pub filters: Vec<AuditFilter>,
    /// Address of the agent's API.
    pub address: String,
}

impl AuditTrail {
    /// Writes a record, unless a filter drops it. `request` has the `operation` and the `endpoint` that filters match.
    pub async fn write(
        &self,
        stage: AuditStage,
        request: &Value,
        details: Map<String, Value>,
    ) -> Result<(), AuditError> {
        let [method, path] = ["operation", "endpoint"].map(|key| request[key].as_str().unwrap_or_default());
        if self.filters.iter().any(|filter| filter.drops(stage, method, path)) {
            return Ok(());
        }
        let time = Time(now()).text().unwrap_or_default();
        let mut payload = details;
        payload.insert("id".into(), json!(Uuid::new_v4()));
        payload.insert("stage".into(), stage.name().into());
        payload.insert("type".into(), "audit".into());
        payload.insert("timestamp".into(), time.clone().into());
        payload.insert("version".into(), 1.into());
        payload.insert("request".into(), request.clone());
        let mut record = Map::new();
        record.insert("created_at".into(), time.into());
        record.insert("event_type".into(), "audit".into());
        record.insert("payload".into(), payload.into());
        self.log.write(record).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_drops_what_matches_all_its_lists() {
        let filter = AuditFilter {
            endpoints: vec!["/ui/*".into(), "/v1/*/health".into()],
            stages: vec![AuditStage::OperationReceived],
            operations: vec!["get".into()],
        };
        let drops = |method, path| filter.drops(AuditStage::OperationReceived, method, path);
        assert!(drops("GET", "/v1/agent/health") && drops("GET", "/ui/jobs"));
        assert!(!drops("PUT", "/v1/agent/health") && !drops("GET", "/v1/agent/healthy"));
        assert!(!filter.drops(AuditStage::OperationComplete, "GET", "/ui/"));
    }
}
