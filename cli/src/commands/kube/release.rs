//! An app as a release of Helm: it is installed, and then upgraded.

use std::collections::BTreeSet;

use orch_kube::{KeptKey, Object, ObjectId};

use super::follow::{BatchState, batch_state};
use super::store::{Entries, Entry};
use crate::context::Context;
use crate::terminal;

/// Whether a job of the app has been submitted, and no hook of its installation has yet to succeed.
pub(super) async fn is_installed(context: &Context, stored: &Entries, app: &str) -> anyhow::Result<bool> {
    let submitted = || stored.values().filter(|entry| entry.object.settings.app == app && entry.submission.is_some());
    for hook in submitted().filter(|entry| entry.object.settings.revision == 1) {
        if matches!(batch_state(context, &hook.object.id.name).await?, BatchState::Running | BatchState::Failed(_)) {
            return Ok(false);
        }
    }
    Ok(submitted().next().is_some())
}

/// Gives the Secrets in `given` the stored values of the keys that their chart generates, and says so.
pub(super) fn keep_generated(stored: &Entries, given: &mut [Object], repeated: Vec<Object>) {
    let stored: Vec<&Object> = stored.values().map(|entry| &entry.object).collect();
    let kept = orch_kube::keep_generated(given, repeated, &stored);
    for of_secret in kept.chunk_by(|one, other| one.secret == other.secret) {
        let keys: Vec<&str> = of_secret.iter().map(|kept| kept.key.as_str()).collect();
        terminal::err(format!(
            "note: {} keeps its stored {}, which the chart generates anew each time. A value that you set for the chart replaces it",
            of_secret[0].secret,
            keys.join(", ")
        ));
    }
    for KeptKey { secret, key, .. } in kept.iter().filter(|kept| kept.hides_change) {
        terminal::err(format!(
            "warning: the chart also changes other text in {key} of {secret}, and that is not applied: set the generated part in its values"
        ));
    }
}

/// Gives the hooks in `given` the revision of their app, and keeps the objects that only an installation writes.
pub(super) async fn prepare(
    context: &Context,
    stored: &Entries,
    given: &mut Entries,
    deleted: &BTreeSet<ObjectId>,
) -> anyhow::Result<()> {
    for (id, entry) in given.iter_mut().filter(|(_, entry)| entry.object.is_written_once()) {
        if let Some(earlier) = stored.get(id) {
            entry.clone_from(earlier);
        }
    }
    let hooks = given.values().filter(|entry| entry.object.is_hook());
    for app in hooks.map(|entry| entry.object.settings.app.clone()).collect::<BTreeSet<_>>() {
        let is_of_app = |entry: &&Entry| entry.object.settings.app == app;
        let earlier = || stored.values().filter(is_of_app);
        let is_changed = earlier().any(|entry| deleted.contains(&entry.object.id))
            || given
                .values()
                .filter(is_of_app)
                .any(|entry| stored.get(&entry.object.id).is_none_or(|old| old.json != entry.json));
        let last = earlier().map(|entry| entry.object.settings.revision).max().unwrap_or(0).max(1);
        let revision = last + u64::from(is_changed && is_installed(context, stored, &app).await?);
        let hooks = given.values_mut().filter(|entry| entry.object.is_hook() && entry.object.settings.app == app);
        hooks.for_each(|entry| entry.object.settings.revision = revision);
    }
    Ok(())
}
