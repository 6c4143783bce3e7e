//! Compares the intentions and certificates of a translation with those of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use orch_api::Variable;
use orch_api::client::QueryOptions;
use orch_api::mesh::{DestinationIntentions, Intention, IntentionAction, MeshName};
use orch_kube::{POLICY_NOTE, Translation, certificate_prefix};
use orch_model::Namespace;

use super::store;
use crate::commands::imported::secrets;
use crate::context::Context;
use crate::terminal;

#[derive(Default)]
pub(super) struct IntentionChanges {
    /// The new lists of the destinations whose intentions change. Those that users have written stay.
    pub(super) lists: Vec<DestinationIntentions>,
    /// Whether a job keeps an access or a guard that only its earlier pods have.
    pub(super) is_withdrawal_postponed: bool,
}

/// The jobs in `rolling_out` keep their access and their guard: their earlier pods still have the labels of the policies.
pub(super) async fn changed_intentions(
    context: &Context,
    translation: &Translation,
    rolling_out: &BTreeSet<&str>,
) -> anyhow::Result<IntentionChanges> {
    let (stored, _) =
        context.client.intentions(&QueryOptions::default()).await.context("cannot list the intentions")?;
    // By destination: those of users, ours, and those that are wanted.
    let mut lists: BTreeMap<MeshName, [Vec<Intention>; 3]> = BTreeMap::new();
    for intention in stored.into_iter().filter(|intention| intention.destination.namespace == context.namespace()) {
        let list = &mut lists.entry(intention.destination.clone()).or_default()
            [usize::from(intention.description == POLICY_NOTE)];
        list.push(Intention { create_index: 0, modify_index: 0, ..intention });
    }
    for intention in translation.jobs.iter().flat_map(|job| &job.intentions) {
        let [of_users, _, wanted] = lists.entry(intention.destination.clone()).or_default();
        match of_users.iter().find(|other| (&other.source, &other.ports) == (&intention.source, &intention.ports)) {
            Some(other) if other.action != intention.action => terminal::err(format!(
                "warning: an intention from {} to {} overrides the NetworkPolicy",
                other.source, other.destination
            )),
            Some(_) => {}
            None => wanted.push(intention.clone()),
        }
    }
    let mut changes = IntentionChanges::default();
    for (destination, [of_users, mut own, mut wanted]) in lists {
        let is_guarded = !wanted.is_empty();
        // Its new pods have left the policy, which still selects the earlier ones.
        if !is_guarded && !own.is_empty() && destination.job().is_some_and(|job| rolling_out.contains(job)) {
            changes.is_withdrawal_postponed = true;
            continue;
        }
        let is_postponed = |intention: &&Intention| {
            is_guarded
                && intention.action == IntentionAction::Allow
                && intention.source.job().is_some_and(|job| rolling_out.contains(job))
                && !wanted.contains(intention)
        };
        let postponed: Vec<Intention> = own.iter().filter(is_postponed).cloned().collect();
        changes.is_withdrawal_postponed |= !postponed.is_empty();
        wanted.extend(postponed);
        for list in [&mut own, &mut wanted] {
            list.sort_by(|one, other| (&one.source, &one.ports).cmp(&(&other.source, &other.ports)));
        }
        if own != wanted {
            changes.lists.push(DestinationIntentions { destination, intentions: [of_users, wanted].concat() });
        }
    }
    Ok(changes)
}

/// Variables of the namespace `default`.
#[derive(Default)]
pub(super) struct CertificateChanges {
    pub(super) written: Vec<Variable>,
    pub(super) deleted: Vec<String>,
}

pub(super) async fn changed_certificates(
    context: &Context,
    translation: &Translation,
) -> anyhow::Result<CertificateChanges> {
    let prefix = certificate_prefix(context.namespace());
    let context = context.in_namespace(Namespace::DEFAULT);
    let rights = || format!("TLS Secrets need the variables {prefix}* of the namespace default");
    let written = secrets::find_changed(&context, &translation.certificates).await.with_context(rights)?;
    let mut deleted = match store::paths(&context, &prefix).await {
        // A token without that right has written none.
        Err(error) if error.is_refusal() => Vec::new(),
        listed => listed.with_context(rights)?,
    };
    deleted.retain(|path| translation.certificates.iter().all(|wanted| wanted.path != *path));
    Ok(CertificateChanges { written, deleted })
}
