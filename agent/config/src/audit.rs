//! Builds the configuration of the audit log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orch_audit::{AuditFile, Guarantee};
use orch_http::{AuditFilter, AuditStage};

use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

/// The configuration of the audit log.
#[derive(Debug, Clone)]
pub struct AuditConfig {
    pub file: AuditFile,
    pub filters: Vec<AuditFilter>,
}

/// The settings of a block, which are taken one by one.
struct BlockSettings<'a> {
    /// The block as messages name it, such as `audit.sink "file"`.
    title: String,
    settings: BTreeMap<String, Setting>,
    problems: &'a mut Vec<String>,
}

impl BlockSettings<'_> {
    fn refuse(&mut self, problem: &str) {
        self.problems.push(format!("{} {problem}", self.title));
    }

    fn text(&mut self, key: &str) -> Option<String> {
        match self.settings.remove(key)?.value {
            SettingValue::Text(text) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    fn list(&mut self, key: &str) -> Vec<String> {
        match self.settings.remove(key).map(|setting| setting.value) {
            Some(SettingValue::List(list)) => list,
            _ => Vec::new(),
        }
    }

    fn number(&mut self, key: &str) -> u64 {
        let Some(SettingValue::Int(number)) = self.settings.remove(key).map(|setting| setting.value) else { return 0 };
        u64::try_from(number).unwrap_or_else(|_| {
            self.refuse(&format!("has a negative `{key}`"));
            0
        })
    }

    /// Checks a key that has one possible value.
    fn must_be(&mut self, key: &str, wanted: &str) {
        if let Some(other) = self.text(key).filter(|value| value != wanted) {
            self.refuse(&format!("has the {key} {other:?}: only `{wanted}` is supported"));
        }
    }
}

pub(crate) fn build(merged: &mut MergedSettings, data_dir: &Path) -> Option<AuditConfig> {
    let sinks = std::mem::take(&mut merged.audit_sinks);
    let filters = std::mem::take(&mut merged.audit_filters);
    let is_enabled = merged.bool("audit.enabled").unwrap_or(false);
    let problems = &mut merged.problems;
    if sinks.len() > 1 {
        problems.push("the `audit` block has several sinks: only one is supported".to_owned());
    }
    let (name, settings) = sinks.into_iter().next().unwrap_or_default();
    let file = file(BlockSettings { title: format!("audit.sink \"{name}\""), settings, problems }, data_dir);
    let filters = filters.into_iter().map(|(name, settings)| {
        filter(BlockSettings { title: format!("audit.filter \"{name}\""), settings, problems: &mut merged.problems })
    });
    let filters = filters.collect();
    is_enabled.then_some(AuditConfig { file, filters })
}

fn file(mut sink: BlockSettings<'_>, data_dir: &Path) -> AuditFile {
    sink.must_be("type", "file");
    sink.must_be("format", "json");
    let path = sink.text("path").map(PathBuf::from);
    if path.as_deref().is_some_and(Path::is_relative) {
        sink.refuse("needs an absolute `path`");
    }
    let path = path.unwrap_or_else(|| data_dir.join("audit").join("audit.log"));
    let guarantee = match sink.text("delivery_guarantee").as_deref() {
        None | Some("enforced") => Guarantee::Enforced,
        Some("best-effort") => Guarantee::BestEffort,
        Some(other) => {
            sink.refuse(&format!("has the delivery_guarantee {other:?}: use enforced or best-effort"));
            Guarantee::Enforced
        }
    };
    let mode = sink.text("mode").unwrap_or_else(|| "0600".into());
    let mode = u32::from_str_radix(&mode, 8).ok().filter(|mode| *mode <= 0o777).unwrap_or_else(|| {
        sink.refuse(&format!("has the mode {mode:?}: write it like \"0600\""));
        0o600
    });
    let rotate_after = match sink.settings.remove("rotate_duration").map(|setting| setting.value) {
        Some(SettingValue::Duration(after)) => after,
        _ => Duration::from_secs(24 * 3600),
    };
    let max_files = usize::try_from(sink.number("rotate_max_files")).unwrap_or(usize::MAX);
    AuditFile { path, guarantee, mode, rotate_bytes: sink.number("rotate_bytes"), rotate_after, max_files }
}

fn filter(mut block: BlockSettings<'_>) -> AuditFilter {
    block.must_be("type", "HTTPEvent");
    let endpoints = block.list("endpoints");
    let operations = block.list("operations");
    let mut stages = Vec::new();
    for name in block.list("stages").into_iter().filter(|name| name != "*") {
        match AuditStage::ALL.into_iter().find(|stage| stage.name() == name) {
            Some(stage) => stages.push(stage),
            None => {
                block.refuse(&format!("has the unknown stage {name:?}: use OperationReceived or OperationComplete"))
            }
        }
    }
    if endpoints.is_empty() {
        block.refuse("needs `endpoints`: `[\"*\"]` stands for all");
    }
    AuditFilter { endpoints, stages, operations }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{ConfigFiles, SERVER};

    fn load(block: &str) -> Result<Option<AuditConfig>, String> {
        let agent = ConfigFiles::new().with("a.hcl", &format!("{SERVER}{block}")).load();
        agent.map(|agent| agent.audit).map_err(|error| error.to_string())
    }

    #[test]
    fn requests_are_recorded_and_enforced_as_nomads_block_says() {
        assert!(load("").unwrap().is_none());
        let plain = load("audit {\n  enabled = true\n}\n").unwrap().unwrap();
        assert_eq!(plain.file.path, Path::new("/var/lib/orch/audit/audit.log"));
        assert_eq!((plain.file.guarantee, plain.file.mode), (Guarantee::Enforced, 0o600));
        let whole = load(concat!(
            "audit {\n  enabled = true\n  sink \"a\" {\n    type = \"file\"\n    delivery_guarantee = \"best-effort\"\n",
            "    path = \"/x/a.log\"\n    rotate_bytes = 100\n    rotate_duration = \"1h\"\n    rotate_max_files = 3\n  }\n",
            "  filter \"f\" {\n    type = \"HTTPEvent\"\n    endpoints = [\"/ui/*\"]\n    stages = [\"OperationReceived\"]\n",
            "    operations = [\"GET\"]\n  }\n}\n",
        ));
        let AuditConfig { file, filters } = whole.unwrap().unwrap();
        assert_eq!((file.guarantee, file.rotate_bytes, file.max_files), (Guarantee::BestEffort, 100, 3));
        assert_eq!((file.rotate_after, file.path.as_path()), (Duration::from_secs(3600), Path::new("/x/a.log")));
        assert_eq!(
            (filters[0].stages.as_slice(), filters[0].endpoints.len()),
            (&[AuditStage::OperationReceived][..], 1)
        );
    }

    #[test]
    fn settings_that_would_record_less_than_expected_are_refused() {
        for (block, part) in [
            ("sink \"a\" {\n type = \"syslog\"\n }", "has the type \"syslog\": only `file` is supported"),
            ("sink \"a\" {\n format = \"csv\"\n }", "\"csv\""),
            ("filter \"f\" {\n endpoints = [\"*\"]\n type = \"RPCEvent\"\n }", "\"RPCEvent\""),
            ("sink \"a\" {\n delivery_guarantee = \"maybe\"\n }", "use enforced or best-effort"),
            ("sink \"a\" {\n mode = \"rw\"\n }", "write it like \"0600\""),
            ("sink \"a\" {\n path = \"a.log\"\n }", "needs an absolute `path`"),
            ("filter \"f\" {\n operations = [\"GET\"]\n }", "audit.filter \"f\" needs `endpoints`"),
            ("filter \"f\" {\n endpoints = [\"*\"]\n stages = [\"Late\"]\n }", "has the unknown stage \"Late\""),
        ] {
            let error = load(&format!("audit {{\n enabled = true\n {block}\n}}\n")).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
