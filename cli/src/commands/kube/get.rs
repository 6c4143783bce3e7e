//! `orch kube get`.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use orch_kube::{Kind, ObjectId, Options, TranslatedJob, Translation};
use serde::Serialize;

use super::apply::named_objects;
use super::input::app_name;
use super::store::{self, Entry};
use super::volumes::Existing;
use super::{PARALLEL_REQUESTS, plan};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::{Table, to_json};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(super) struct GetArgs {
    /// Only these: a kind such as deploy, with or without names; or KIND/NAME
    #[arg(value_name = "object")]
    names: Vec<String>,
    /// Only the objects of this application
    #[arg(long, value_name = "name", value_parser = app_name)]
    app: Option<String>,
    /// Print the list as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    kind: &'static str,
    name: String,
    app: String,
    became: String,
    status: String,
}

/// What the objects of a namespace have become.
struct Outcome<'a> {
    context: &'a Context,
    translation: &'a Translation,
    jobs: BTreeMap<&'a ObjectId, &'a TranslatedJob>,
    volumes: Existing,
}

pub(super) async fn run(context: &Context, args: GetArgs) -> CommandResult {
    let words = if args.names == ["all"] { &[][..] } else { &args.names };
    let wanted = named_objects(words)?;
    let entries = store::read(context).await?;
    let translation = plan::translate(context, &entries, Options::default()).await?;
    let volumes = if translation.claimed.is_empty() { Existing::default() } else { Existing::read(context).await? };
    let jobs = translation.jobs.iter().map(|job| (&job.object, job)).collect();
    let outcome = Outcome { context, translation: &translation, jobs, volumes };

    let is_wanted = |entry: &&Entry| {
        let ObjectId { kind, name } = &entry.object.id;
        (wanted.is_empty() || wanted.iter().any(|(own, named)| own == kind && named.is_none_or(|named| named == name)))
            && args.app.as_ref().is_none_or(|app| *app == entry.object.settings.app)
    };
    let rows = stream::iter(entries.values().filter(is_wanted)).map(|entry| outcome.row(entry));
    let rows: Vec<Row> = rows.buffered(PARALLEL_REQUESTS).try_collect().await?;
    if args.json {
        terminal::out(to_json(&rows)?);
    } else if rows.is_empty() {
        let is_about_pods = wanted.iter().any(|(kind, _)| *kind == Kind::Pod);
        let advice = if is_about_pods { ". The pods of a workload are allocations: orch job status NAME" } else { "" };
        terminal::err(format!("No such objects in namespace {:?}{advice}", context.namespace()));
    } else {
        let mut table = Table::new(["Object", "App", "Became", "Status"]);
        for Row { kind, name, app, became, status } in &rows {
            table.row([format!("{kind}/{name}"), app.clone(), became.clone(), status.clone()]);
        }
        terminal::out(table.render(context.style));
    }
    Ok(if rows.is_empty() && wanted.iter().any(|(_, name)| name.is_some()) { FAILURE } else { SUCCESS })
}

impl Outcome<'_> {
    async fn row(&self, entry: &Entry) -> anyhow::Result<Row> {
        let id = &entry.object.id;
        let users =
            self.translation.effects.get(id).into_iter().flatten().map(String::as_str).collect::<Vec<_>>().join(", ");
        let claims = self.translation.claimed.iter().filter(|claim| claim.owner == *id);
        let volumes = claims.flat_map(|claim| self.volumes.of_claim(claim)).collect::<Vec<_>>().join(", ");
        let usage = if users.is_empty() { "unused" } else { "in use" }.to_owned();
        let part =
            |what: &str| (if users.is_empty() { String::new() } else { format!("{what} {users}") }, usage.clone());
        let (became, status) = match id.kind {
            Kind::StatefulSet if !volumes.is_empty() => {
                (format!("job {}, volumes {volumes}", id.name), self.health(entry).await?)
            }
            kind if kind.is_workload() => (format!("job {}", id.name), self.health(entry).await?),
            Kind::PersistentVolumeClaim if volumes.is_empty() => (String::new(), "pending".to_owned()),
            Kind::PersistentVolumeClaim => (format!("volume {volumes}"), usage),
            Kind::Service => part("service of"),
            Kind::Ingress | Kind::HTTPRoute => part("routes to"),
            Kind::NetworkPolicy => part("intentions of"),
            Kind::HorizontalPodAutoscaler => part("scaling of"),
            Kind::PodDisruptionBudget => part("migrate block of"),
            Kind::ConfigMap | Kind::Secret if !users.is_empty() => part("data of"),
            _ => (String::new(), "stored".to_owned()),
        };
        Ok(Row { kind: id.kind.name(), name: id.name.clone(), app: entry.object.settings.app.clone(), became, status })
    }

    async fn health(&self, entry: &Entry) -> anyhow::Result<String> {
        let job = self.jobs.get(&entry.object.id);
        if let Some(job) = job.filter(|job| !job.waits_for.is_empty()) {
            return Ok(format!("waits for {}", job.waits_for.join(", ")));
        }
        let reasons = match self.context.job_reasons(&entry.object.id.name).await {
            Err(error) if error.is_not_found() => {
                return Ok(match job {
                    None => "the hook is not due",
                    Some(job) if job.runs_once && entry.submission.is_some() => "ended, and collected",
                    Some(_) => "no job: apply it again",
                }
                .to_owned());
            }
            found => found?,
        };
        let health = serde_json::to_value(reasons.health)?;
        Ok(format!("{}: {}", health.as_str().unwrap_or("unknown").replace('_', " "), reasons.summary.text))
    }
}
