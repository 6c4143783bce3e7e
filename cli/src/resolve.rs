//! Finds the object that a user means by an ID, a name, or a unique prefix of it.

use anyhow::bail;
use orch_api::client::QueryOptions;
use orch_api::quota::QuotaSpec;
use orch_api::sizing::Recommendation;
use orch_api::{AllocListStub, Deployment, Evaluation, JobListStub, Namespace, NodeListStub, NodePool};

use crate::context::Context;
use crate::output::{Style, Table, short_id};
use crate::views::jobs;

/// ID and namespace of a job.
#[derive(Debug, Clone)]
pub(crate) struct FoundJob {
    pub(crate) id: String,
    pub(crate) namespace: String,
    /// Whether it is periodic or parameterized: only its children have allocations.
    pub(crate) is_parent: bool,
}

/// The job with the ID `given`, or the only one whose ID begins with it.
pub(crate) async fn job(context: &Context, given: &str) -> anyhow::Result<FoundJob> {
    let options = QueryOptions { prefix: given.to_owned(), ..QueryOptions::default() };
    let (jobs, _) = context.client.jobs(&options).await?;
    let found = |job: &JobListStub| FoundJob {
        id: job.id.clone(),
        namespace: job.namespace.clone(),
        is_parent: job.periodic || job.parameterized_job,
    };
    let mut exact = jobs.iter().filter(|job| job.id == given);
    if let (Some(job), None) = (exact.next(), exact.next()) {
        return Ok(found(job));
    }
    match jobs.as_slice() {
        [] => bail!("No job(s) with prefix or ID {given:?} found"),
        [job] => Ok(found(job)),
        several => {
            let mut table = Table::new(["ID", "Namespace", "Type", "Priority", "Status"]);
            for job in several {
                let status = jobs::status(job);
                table.row([&job.id, &job.namespace, &job.r#type, &job.priority.to_string(), &status]);
            }
            bail!("Prefix matched multiple jobs\n\n{}", table.render(Style::Plain).trim_end())
        }
    }
}

/// Checks a prefix of a UUID, and cuts it to an even number of digits: servers compare whole bytes.
fn uuid_prefix(given: &str) -> anyhow::Result<String> {
    let digits = given.chars().filter(|c| *c != '-').count();
    if digits < 2 {
        bail!("Identifier must contain at least two characters.");
    }
    if let Some(wrong) = given.chars().find(|c| !c.is_ascii_hexdigit() && *c != '-') {
        bail!("{given:?} is not an ID: IDs consist of hexadecimal digits and dashes, not {wrong:?}");
    }
    let mut text = given.to_ascii_lowercase();
    if digits % 2 == 1 {
        text.pop();
        if text.ends_with('-') {
            text.pop();
        }
    }
    Ok(text)
}

/// Selects objects by a prefix of their UUID, in all namespaces unless the user chose one.
fn by_prefix(context: &Context, given: &str) -> anyhow::Result<QueryOptions> {
    let namespace = context.client.config().namespace.is_empty().then(|| "*".to_owned());
    Ok(QueryOptions { prefix: uuid_prefix(given)?, namespace, ..QueryOptions::default() })
}

/// The only one of `found` whose ID begins with `given`. If there are several, the error lists them in a table.
fn unique<T>(
    what: &str,
    given: &str,
    mut found: Vec<T>,
    id: impl Fn(&T) -> &str,
    heading: &[&str],
    row: impl Fn(&T) -> Vec<String>,
) -> anyhow::Result<T> {
    let given = given.to_ascii_lowercase();
    found.retain(|one| id(one).starts_with(&given));
    if found.len() > 1 {
        let mut table = Table::new(heading);
        for one in &found {
            table.row(row(one));
        }
        bail!("Prefix matched multiple {what}s\n\n{}", table.render(Style::Plain).trim_end());
    }
    match found.pop() {
        Some(one) => Ok(one),
        None => bail!("No {what}(s) with prefix or id {given:?} found"),
    }
}

/// The recommendation whose ID begins with `given`.
pub(crate) async fn recommendation(context: &Context, given: &str) -> anyhow::Result<Recommendation> {
    let (found, _) = context.client.recommendations("", "", "", &by_prefix(context, given)?).await?;
    let row = |recommendation: &Recommendation| {
        vec![
            recommendation.id.clone(),
            recommendation.job_id.to_string(),
            recommendation.task.clone(),
            recommendation.resource.to_string(),
        ]
    };
    unique("recommendation", given, found, |recommendation| &recommendation.id, &["ID", "Job", "Task", "Resource"], row)
}

/// The allocation whose ID begins with `given`.
pub(crate) async fn allocation(context: &Context, given: &str) -> anyhow::Result<AllocListStub> {
    let (found, _) = context.client.allocations(&by_prefix(context, given)?).await?;
    let heading = ["ID", "Node ID", "Job ID", "Task Group", "Desired", "Status"];
    unique(
        "allocation",
        given,
        found,
        |alloc| &alloc.id,
        &heading,
        |alloc| {
            vec![
                alloc.id.clone(),
                short_id(&alloc.node_id),
                alloc.job_id.clone(),
                alloc.task_group.clone(),
                alloc.desired_status.as_str().to_owned(),
                alloc.client_status.as_str().to_owned(),
            ]
        },
    )
}

/// The evaluation whose ID begins with `given`.
pub(crate) async fn evaluation(context: &Context, given: &str) -> anyhow::Result<Evaluation> {
    let (found, _) = context.client.evaluations(&by_prefix(context, given)?).await?;
    let heading = ["ID", "Priority", "Triggered By", "Job ID", "Status"];
    unique(
        "evaluation",
        given,
        found,
        |eval| &eval.id,
        &heading,
        |eval| {
            vec![
                eval.id.clone(),
                eval.priority.to_string(),
                eval.triggered_by.clone(),
                eval.job_id.clone(),
                eval.status.as_str().to_owned(),
            ]
        },
    )
}

/// The deployment whose ID begins with `given`.
pub(crate) async fn deployment(context: &Context, given: &str) -> anyhow::Result<Deployment> {
    let (found, _) = context.client.deployments(&by_prefix(context, given)?).await?;
    let heading = ["ID", "Job ID", "Job Version", "Status", "Description"];
    unique(
        "deployment",
        given,
        found,
        |deployment| &deployment.id,
        &heading,
        |deployment| {
            vec![
                deployment.id.clone(),
                deployment.job_id.clone(),
                deployment.job_version.to_string(),
                deployment.status.to_string(),
                deployment.status_description.clone(),
            ]
        },
    )
}

/// The node whose ID begins with `given`, or whose name it is.
pub(crate) async fn node(context: &Context, given: &str) -> anyhow::Result<NodeListStub> {
    /// Digits of an ID that tables show.
    const SHORT_ID: usize = 8;
    let prefix = uuid_prefix(given);
    let found = match &prefix {
        Ok(prefix) => {
            let options = QueryOptions { prefix: prefix.clone(), ..QueryOptions::default() };
            context.client.nodes(&options).await?.0
        }
        Err(_) => Vec::new(),
    };
    // A name such as `c1` or `db` can also begin the ID of another node, by chance. It means the node of that name.
    if found.is_empty() || given.len() < SHORT_ID {
        let (mut named, _) = context.client.nodes(&QueryOptions::default()).await?;
        named.retain(|node| node.name == given);
        match (named.len(), prefix) {
            (1, _) => return Ok(named.remove(0)),
            (0, Err(error)) => return Err(error.context(format!("there is no node with the name {given:?}"))),
            (0, Ok(_)) => {}
            (_, _) => bail!("{} nodes have the name {given:?}: give the ID of one", named.len()),
        }
    }
    let heading = ["ID", "Node Pool", "DC", "Name", "Eligibility", "Status"];
    unique(
        "node",
        given,
        found,
        |node| &node.id,
        &heading,
        |node| {
            vec![
                node.id.clone(),
                node.node_pool.clone(),
                node.datacenter.clone(),
                node.name.clone(),
                node.scheduling_eligibility.as_str().to_owned(),
                node.status.as_str().to_owned(),
            ]
        },
    )
}

/// The namespace with the name `given`, or the only one whose name begins with it.
pub(crate) async fn namespace(context: &Context, given: &str) -> anyhow::Result<Namespace> {
    let options = QueryOptions { prefix: given.to_owned(), ..QueryOptions::default() };
    let (found, _) = context.client.namespaces(&options).await?;
    unique_name("namespace", given, found, |namespace| &namespace.name)
}

/// The quota with the name `given`, or the only one whose name begins with it.
pub(crate) async fn quota(context: &Context, given: &str) -> anyhow::Result<QuotaSpec> {
    let options = QueryOptions { prefix: given.to_owned(), ..QueryOptions::default() };
    let (found, _) = context.client.quotas(&options).await?;
    unique_name("quota", given, found, |quota| &quota.name)
}

/// The node pool with the name `given`, or the only one whose name begins with it.
pub(crate) async fn node_pool(context: &Context, given: &str) -> anyhow::Result<NodePool> {
    let options = QueryOptions { prefix: given.to_owned(), ..QueryOptions::default() };
    let (found, _) = context.client.node_pools(&options).await?;
    unique_name("node pool", given, found, |pool| &pool.name)
}

/// Picks from `found`, whose names all begin with `given`: an exact match, or the only one.
fn unique_name<T>(what: &str, given: &str, mut found: Vec<T>, name: impl Fn(&T) -> &str) -> anyhow::Result<T> {
    if let Some(exact) = found.iter().position(|one| name(one) == given) {
        return Ok(found.swap_remove(exact));
    }
    if found.len() > 1 {
        let names: Vec<_> = found.iter().map(name).collect();
        bail!("Prefix matched multiple {what}s\n\n{}", names.join("\n"));
    }
    match found.pop() {
        Some(one) => Ok(one),
        None => bail!("No {what} with prefix or name {given:?} found"),
    }
}

/// The ID of the agent's own node.
pub(crate) async fn own_node(context: &Context) -> anyhow::Result<String> {
    let agent = context.client.agent_self().await?;
    match agent.stats.get("client").and_then(|client| client.get("node_id")) {
        Some(id) => Ok(id.clone()),
        None => bail!("The agent at {} is not a client, so it has no node", context.client.config().address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_cut_to_an_even_number_of_digits() {
        assert_eq!(uuid_prefix("5e6").unwrap(), "5e");
        assert_eq!(uuid_prefix("5E6F").unwrap(), "5e6f");
        assert_eq!(uuid_prefix("5e6f7a8b-9").unwrap(), "5e6f7a8b");
        assert_eq!(uuid_prefix("5").unwrap_err().to_string(), "Identifier must contain at least two characters.");
        assert!(uuid_prefix("web").is_err());
    }

    #[test]
    fn an_exact_name_wins_over_longer_ones() {
        let find = |given: &str, names: &[&'static str]| {
            unique_name("node pool", given, names.to_vec(), |name| name).map_err(|error| error.to_string())
        };
        assert_eq!(find("gpu", &["gpu-big", "gpu"]), Ok("gpu"));
        assert_eq!(find("GP", &["GPU"]), Ok("GPU"));
        assert_eq!(find("gp", &["gpu", "gpx"]), Err("Prefix matched multiple node pools\n\ngpu\ngpx".to_owned()));
        assert_eq!(find("gp", &[]), Err("No node pool with prefix or name \"gp\" found".to_owned()));
    }

    #[test]
    fn an_ambiguous_prefix_lists_its_matches() {
        let found = vec!["ab01".to_owned(), "ab02".to_owned()];
        let error =
            unique("node", "ab", found.clone(), |id| id, &["ID"], |id| vec![id.clone()]).unwrap_err().to_string();
        assert_eq!(error, "Prefix matched multiple nodes\n\nID\nab01\nab02");
        assert_eq!(unique("node", "ab02", found, |id| id, &["ID"], |id| vec![id.clone()]).unwrap(), "ab02");
        let none = unique("node", "ff", vec![], |id: &String| id, &["ID"], |id| vec![id.clone()]).unwrap_err();
        assert_eq!(none.to_string(), "No node(s) with prefix or id \"ff\" found");
    }
}
