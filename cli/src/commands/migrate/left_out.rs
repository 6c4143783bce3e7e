//! Names the objects of Nomad that are never copied, so that none is missed only after Nomad is switched off.

use http::Method;
use serde_json::Value;

use super::Migration;
use super::report::{Finding, Kind, Outcome, qualified};

const SCHEDULER: &str = "/v1/operator/scheduler/configuration";
const SCHEDULER_SETTINGS: [&str; 3] = ["MemoryOversubscriptionEnabled", "PreemptionConfig", "SchedulerAlgorithm"];

impl Migration<'_> {
    pub(super) async fn name_credentials(&mut self) -> anyhow::Result<()> {
        let tokens = self.list(Kind::Token, "*", "", "/v1/acl/tokens").await?;
        let clients = tokens.iter().filter(|token| token["Type"] == "client").count();
        if clients > 0 {
            self.skip(Kind::Token, "*", format!("client tokens stay in Nomad: {clients}"))?;
        }
        for method in self.list(Kind::AuthMethod, "*", "", "/v1/acl/auth-methods").await? {
            self.skip(Kind::AuthMethod, text(&method["Name"]), "create it in orch, with its binding rules".into())?;
        }
        Ok(())
    }

    pub(super) async fn name_volumes(&mut self, namespace: &str) -> anyhow::Result<()> {
        for (volume_type, name, note) in [
            ("csi", "ID", "register the CSI volume in orch once Nomad has released it"),
            ("host", "Name", "create the host volume in orch, and import its data"),
        ] {
            let path = format!("/v1/volumes?type={volume_type}");
            for volume in self.list(Kind::Volume, &qualified("*", namespace), namespace, &path).await? {
                self.skip(Kind::Volume, &qualified(text(&volume[name]), namespace), note.into())?;
            }
        }
        Ok(())
    }

    /// Names the settings of the scheduler that differ. A token that may not read them gets no line.
    pub(super) async fn name_scheduler_settings(&mut self) -> anyhow::Result<()> {
        let of_nomad = self.source.json("", SCHEDULER).await.ok();
        let of_orch = self.target.raw(Method::GET, SCHEDULER, None).await.ok();
        let of_orch = of_orch.and_then(|response| serde_json::from_slice::<Value>(&response.body).ok());
        let Some((of_nomad, of_orch)) = of_nomad.zip(of_orch) else { return Ok(()) };
        for name in SCHEDULER_SETTINGS {
            let wanted = &of_nomad["SchedulerConfig"][name];
            if *wanted != of_orch["SchedulerConfig"][name] {
                self.skip(
                    Kind::Setting,
                    name,
                    format!("Nomad has {wanted}: see `orch operator scheduler set-config`"),
                )?;
            }
        }
        Ok(())
    }

    /// The objects at `path`. An older Nomad lacks some lists, so an unreadable list is only reported as skipped, under
    /// `name`.
    async fn list(&mut self, kind: Kind, name: &str, namespace: &str, path: &str) -> anyhow::Result<Vec<Value>> {
        match self.source.json(namespace, path).await {
            Ok(Value::Array(objects)) => return Ok(objects),
            Ok(_) => {}
            Err(error) => {
                let reason = error.about_object().ok_or_else(|| error.into_fatal())?;
                self.skip(kind, name, format!("they are never copied, and cannot be listed: {reason}"))?;
            }
        }
        Ok(Vec::new())
    }

    fn skip(&mut self, kind: Kind, name: &str, note: String) -> anyhow::Result<()> {
        self.report.add(kind, name, Ok(Finding::because(Outcome::Skipped, note)))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
