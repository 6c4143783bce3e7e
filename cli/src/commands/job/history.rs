//! `orch job history`.

use anyhow::bail;
use orch_api::client::QueryOptions;
use orch_api::job::JobVersionsResponse;
use orch_model::Job;
use orch_model::diff::JobDiff;

use super::diff;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, time_nanos, to_json};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobHistoryArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Show the changes of each version
    #[arg(short = 'p', conflicts_with = "DataFormat")]
    diff: bool,
    /// Print the full specification of each version
    #[arg(long, conflicts_with = "DataFormat")]
    full: bool,
    /// Show only this version
    #[arg(long, value_name = "n")]
    version: Option<u64>,
    /// With -p: compare with this version instead of the previous one
    #[arg(long, value_name = "n", requires = "diff", conflicts_with = "diff_tag")]
    diff_version: Option<u64>,
    /// With -p: compare with the version that has this tag instead of the previous one
    #[arg(long, value_name = "tag", requires = "diff")]
    diff_tag: Option<String>,
    #[command(flatten)]
    format: DataFormat,
}

pub(crate) async fn run(context: &Context, args: JobHistoryArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let base = [("diff_version", args.diff_version.map(|version| version.to_string())), ("diff_tag", args.diff_tag)];
    let params = base.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    let options = QueryOptions { params, ..QueryOptions::default() };
    let (response, _) = context.client.job_versions(&found.id, args.diff, &options).await?;
    let mut shown = versions(&response);
    if let Some(wanted) = args.version {
        shown.retain(|(job, _)| job.version == wanted);
        if shown.is_empty() {
            bail!("job {:?} has no version {wanted}", found.id);
        }
    }
    if args.format.is_requested() {
        let jobs: Vec<&Job> = shown.iter().map(|(job, _)| *job).collect();
        terminal::out(match (args.version, jobs.as_slice()) {
            (Some(_), [job]) => args.format.render(job)?,
            _ => args.format.render(&jobs)?,
        });
        return Ok(SUCCESS);
    }
    let texts: Vec<String> = shown
        .into_iter()
        .map(|(job, changed)| {
            let submitter = response.submitters.get(&job.version.to_string());
            version(job, submitter.map_or("", |submitter| &submitter.name), changed, args.full, context.style)
        })
        .collect::<anyhow::Result<_>>()?;
    terminal::out(texts.join("\n"));
    Ok(SUCCESS)
}

/// The versions, newest first, each with its changes if changes were requested. The oldest version has none.
fn versions(response: &JobVersionsResponse) -> Vec<(&Job, Option<&JobDiff>)> {
    let jobs = response.versions.iter().map(AsRef::as_ref);
    jobs.enumerate().map(|(number, job)| (job, response.diffs.get(number))).collect()
}

fn version(job: &Job, submitter: &str, changed: Option<&JobDiff>, full: bool, style: Style) -> anyhow::Result<String> {
    let mut pairs = Pairs::new();
    pairs.add("Version", job.version).add("Stable", job.stable).add("Submit Date", time_nanos(job.submit_time.0));
    pairs.add_some("Submitter", submitter);
    if let Some(tag) = &job.version_tag {
        pairs.add("Tag Name", &tag.name).add_some("Tag Description", &tag.description);
    }
    if changed.is_some() {
        pairs.add("Diff", "");
    }
    let mut text = pairs.render();
    if let Some(changed) = changed {
        text.push_str(&format!("{}\n", diff::render(changed, false, style).trim_end()));
    }
    if full {
        text.push_str(&format!("Full =\n{}", to_json(job)?));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::diff::{DiffType, FieldDiff};

    use super::*;

    fn job(number: u64) -> Job {
        Job { version: number, stable: number == 0, ..Job::default() }
    }

    #[test]
    fn a_version_is_shown_with_its_changes() {
        let priority = FieldDiff {
            r#type: DiffType::Edited,
            name: "Priority".into(),
            old: "50".into(),
            new: "60".into(),
            annotations: vec![],
        };
        let changed =
            JobDiff { r#type: DiffType::Edited, id: "web".into(), fields: vec![priority], ..JobDiff::default() };
        let expected = "Version     = 1\nStable      = false\nSubmit Date =\nDiff        =\n\
            +/- Job: \"web\"\n+/- priority: \"50\" => \"60\"\n";
        assert_eq!(version(&job(1), "", Some(&changed), false, Style::Plain).unwrap(), expected);
        let plain = version(&job(0), "ci", None, false, Style::Plain).unwrap();
        assert_eq!(plain, "Version     = 0\nStable      = true\nSubmit Date =\nSubmitter   = ci\n");
    }

    #[test]
    fn a_difference_belongs_to_the_newer_of_two_versions() {
        let response = JobVersionsResponse {
            versions: vec![Arc::new(job(3)), Arc::new(job(2))],
            diffs: vec![JobDiff { id: "of 3".into(), ..JobDiff::default() }],
            ..JobVersionsResponse::default()
        };
        let found: Vec<_> = versions(&response)
            .into_iter()
            .map(|(job, diff)| (job.version, diff.map(|diff| diff.id.as_str())))
            .collect();
        assert_eq!(found, [(3, Some("of 3")), (2, None)]);
    }
}
