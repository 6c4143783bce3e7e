//! Jobs with the state of their allocations and deployments.
//!
//! The health of a job costs a visit of all its allocations. So it is computed for the jobs of the page only, unless
//! the order, the filter or the search depends on it.

use std::collections::BTreeSet;

use http::{HeaderName, HeaderValue};
use orch_api::job_statuses::{JobStatusRow, JobStatusesRequest};
use orch_model::{Job, JobKey, Namespace, Timestamp};
use orch_state::JobRow;
use serde_json::{Map, Value};

mod order;
mod row;
mod search;

use super::why;
use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::filter::Filter;
use crate::list::to_value;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Param, Route, flag, text};
use order::Sort;
use row::ListedJob;
use search::SearchWords;

/// Number of rows in all pages.
const TOTAL: HeaderName = HeaderName::from_static("x-orch-total");

/// The fields that `counts=true` adds to a row.
const COUNT_FIELDS: [&str; 6] = ["Health", "Cause", "Wanted", "Counts", "Images", "Restarts"];

/// Number of named jobs up to which a blocking query waits for these jobs only.
const MAX_WATCHED_JOBS: usize = 200;

const PARAMS: [Param; 5] = [
    flag("include_children", "Include dispatched and launched jobs"),
    text("parent", "Only the children of the job with this ID"),
    flag("counts", "Instead of `Allocs`: `Health`, `Cause`, `Wanted`, `Counts`, `Images` and `Restarts`"),
    text(
        "sort",
        "`name`, `health` (worst first), `changed` (newest first), `running`, `restarts`, `cpu` or `memory` (most first)",
    ),
    text("search", "Words that must each be part of the ID, name, namespace, type or health"),
];

pub(crate) fn routes() -> Vec<Route> {
    const PATH: &str = "/v1/jobs/statuses";
    vec![
        Route::get(PATH, Access::READ_JOB, "List jobs with the state of their allocations", all)
            .lists::<JobStatusRow>()
            .params(&PARAMS),
        Route::put(PATH, Access::Body(&[Capability::ReadJob]), "The same for the jobs that the body names", named)
            .changes_nothing()
            .takes::<JobStatusesRequest>()
            .lists::<JobStatusRow>()
            .params(&PARAMS),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    list(&call, Selection::new(&call, JobStatusesRequest::default())?).await
}

async fn named(mut call: Call) -> Result<Response, Error> {
    let request: Option<JobStatusesRequest> = call.json_if_any().await?;
    if request.as_ref().is_some_and(|request| request.jobs.is_empty()) {
        return Err(Error::invalid("no jobs in request"));
    }
    let selection = Selection::new(&call, request.unwrap_or_default())?;
    let namespace = match selection.named.first().zip(selection.named.last()) {
        Some((first, last)) => (first.namespace == last.namespace).then(|| first.namespace.clone()),
        None => call.read()?.namespace,
    };
    match namespace {
        Some(namespace) => call.permit(&namespace)?,
        None => call.permit_some_namespace()?,
    }
    list(&call, selection).await
}

async fn list(call: &Call, selection: Selection) -> Result<Response, Error> {
    let has_counts = call.params.flag("counts")?.unwrap_or(false);
    let sort = Sort::parse(call.params.get("sort"))?;
    let search = SearchWords::parse(call.params.get("search"))?;
    let read = call.read()?;
    let filter = if read.filter.is_empty() { None } else { Some(StatusFilter::parse(&read.filter)?) };
    let needs_health = sort == Sort::Health || filter.as_ref().is_some_and(|filter| filter.reads_counts);
    let scopes = selection.scopes(&read, has_counts || needs_health || !search.is_empty());
    let (view, mut meta) = query::view(call, &scopes).await?;
    // After the wait, because permissions may have changed during it.
    let mut read = call.read()?;
    let now = now();
    if !selection.named.is_empty() {
        read.per_page = 0;
    }

    let rows = selection.rows(&view, &read).into_iter().filter(|row| search.may_match(&row.job));
    let mut jobs: Vec<_> = rows.map(ListedJob::new).collect();
    let undecided = jobs.iter_mut().filter(|job| needs_health || !search.matches(&job.row.job, None));
    let undecided = undecided.collect();
    explain(call, &view, undecided).await?;
    let mut matching = Vec::with_capacity(jobs.len());
    for job in jobs.into_iter().filter(|job| search.matches(&job.row.job, job.health())) {
        if filter.as_ref().map_or(Ok(true), |filter| filter.matches(&view, &job, now))? {
            matching.push(job);
        }
    }
    if matches!(sort, Sort::Cpu | Sort::Memory) {
        let survey = call.usage.current(call.agent.control()?).await?;
        matching.iter_mut().for_each(|job| job.used = survey.jobs.get(&job.row.job.key()).copied().unwrap_or_default());
    }
    let total = matching.len();
    let mut page = sort.page(&view, &read, matching, now)?;
    if has_counts {
        let unexplained = page.items.iter_mut().filter(|job| job.reasons.is_none()).collect();
        explain(call, &view, unexplained).await?;
    }
    let render = |job: &ListedJob<'_>| if has_counts { job.with_counts(&view, now) } else { job.with_allocs(&view) };
    let mut response = call.answer(&page.items.iter().map(render).collect::<Vec<_>>())?;
    meta.next_token = page.next_token;
    meta.write_to(response.headers_mut());
    response.headers_mut().insert(TOTAL, HeaderValue::from(total));
    Ok(response)
}

async fn explain(call: &Call, view: &View, jobs: Vec<&mut ListedJob<'_>>) -> Result<(), Error> {
    let rows: Vec<_> = jobs.iter().map(|job| job.row).collect();
    let explained = why::explain_jobs(call, view, &rows).await?;
    for (job, reasons) in jobs.into_iter().zip(explained) {
        job.reasons = Some(Box::new(reasons));
    }
    Ok(())
}

/// The jobs that a request is about, before its search and filter.
struct Selection {
    /// Empty for all jobs in the namespace of the request.
    named: BTreeSet<JobKey>,
    /// Empty for any.
    parent: String,
    include_children: bool,
}

impl Selection {
    fn new(call: &Call, request: JobStatusesRequest) -> Result<Self, Error> {
        let named = request.jobs.into_iter().map(|job| JobKey {
            namespace: Namespace::new(if job.namespace.is_empty() { Namespace::DEFAULT } else { &job.namespace }),
            job_id: job.id.into(),
        });
        let parent = call.params.get("parent").to_owned();
        let include_children = call.params.flag("include_children")?.unwrap_or(false) || request.include_children;
        Ok(Self { named: named.collect(), include_children: include_children || !parent.is_empty(), parent })
    }

    /// The parts of the state that the rows show. Health also depends on evaluations and nodes.
    fn scopes(&self, read: &Read, shows_health: bool) -> Vec<Scope> {
        let tables = [Table::Jobs, Table::Allocs, Table::Deployments];
        let tables = tables.into_iter().chain(shows_health.then_some(Table::Evals));
        let mut scopes: Vec<_> = shows_health.then_some(Scope::Table(Table::Nodes)).into_iter().collect();
        for table in tables {
            match (self.named.len(), &read.namespace) {
                (0, Some(namespace)) => scopes.push(Scope::Namespace(table, namespace.clone())),
                (1..=MAX_WATCHED_JOBS, _) => {
                    let visible = self.named.iter().filter(|key| read.visible.includes(&key.namespace));
                    scopes.extend(visible.map(|key| Scope::Job(table, key.clone())));
                }
                _ => scopes.push(Scope::Table(table)),
            }
        }
        scopes
    }

    fn rows<'v>(&self, view: &'v View, read: &Read) -> Vec<&'v JobRow> {
        let rows: Vec<&JobRow> = if self.named.is_empty() {
            view.jobs().filter(|row| read.is_in(&row.job.namespace)).map(|row| &**row).collect()
        } else {
            let visible = self.named.iter().filter(|key| read.visible.includes(&key.namespace));
            visible.filter_map(|key| view.job_row(key)).map(|row| &**row).collect()
        };
        let is_wanted = |job: &Job| {
            job.id.as_str().starts_with(&read.prefix)
                && (self.include_children || job.parent_id.is_empty())
                && (self.parent.is_empty() || job.parent_id == self.parent)
        };
        rows.into_iter().filter(|row| is_wanted(&row.job)).collect()
    }
}

/// A filter on the fields of a job and on [`COUNT_FIELDS`].
struct StatusFilter {
    filter: Filter,
    reads_job: bool,
    reads_counts: bool,
}

impl StatusFilter {
    fn parse(text: &str) -> Result<Self, Error> {
        let filter = Filter::parse(text)?;
        let is_count = |path: &[String]| path.first().is_some_and(|name| COUNT_FIELDS.contains(&name.as_str()));
        let reads_job = filter.unknown_selector(&is_count).is_some();
        let reads_counts = filter.unknown_selector(&|path| !is_count(path)).is_some();
        Ok(Self { filter, reads_job, reads_counts })
    }

    fn matches(&self, view: &View, job: &ListedJob<'_>, now: Timestamp) -> Result<bool, Error> {
        let mut object = if self.reads_job { to_value(&job.row.to_job())? } else { Value::Object(Map::new()) };
        if self.reads_counts {
            let mut row = to_value(&job.with_counts(view, now))?;
            for name in COUNT_FIELDS {
                object[name] = row[name].take();
            }
        }
        self.filter.matches(&object, field_names::<Job>())
    }
}
