//! `orch kube apply`, `diff` and `delete`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use orch_api::client::QueryOptions;
use orch_kube::{Kind, Object, ObjectId, Options};
use orch_render::refusal;

use super::follow::{self, Followed};
use super::input::{Input, InputFlags, Occasion, TranslationFlags, print_warnings};
use super::plan::{Plan, Request};
use super::{Scope, lock, release, store};
use crate::context::Context;
use crate::exit::{CommandResult, INTERRUPTED, PLAN_HAS_CHANGES, SUCCESS};
use crate::output::Verbose;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(super) struct DiffArgs {
    #[command(flatten)]
    input: InputFlags,
    /// Delete the objects of -app that are no longer given; their volumes stay
    #[arg(long, requires = "app")]
    prune: bool,
    #[command(flatten)]
    translation: TranslationFlags,
}

#[derive(Debug, clap::Args)]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    objects: DiffArgs,
    /// Return once the jobs are submitted
    #[arg(short = 'd', long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// Objects as KIND/NAME, or a kind and names. With neither these nor files: all objects of -app
    #[arg(value_name = "object")]
    names: Vec<String>,
    #[command(flatten)]
    input: InputFlags,
    /// Also delete the volumes of the claims and StatefulSets; host volumes go into the trash
    #[arg(long)]
    volumes: bool,
    /// Let -volumes erase those that have no trash, such as CSI volumes
    #[arg(long, requires = "volumes")]
    now: bool,
}

/// By namespace, in the order in which their locks are taken.
type Requests = BTreeMap<String, Request>;

impl DiffArgs {
    /// The requests, and the namespaces that are to be created.
    async fn requests(&self, scope: &Scope) -> anyhow::Result<(Requests, Vec<String>)> {
        let is_upgrade = match self.input.release() {
            Some(app) => release::is_installed(&scope.context, &store::read(&scope.context).await?, app).await?,
            None => false,
        };
        let occasion = if is_upgrade { Occasion::Upgrade } else { Occasion::Installation };
        let Input { by_namespace, declared_namespaces, warnings } =
            self.input.read(scope, &self.translation, occasion)?;
        print_warnings(&warnings);
        if self.prune {
            ensure!(!by_namespace.is_empty(), "all objects are skipped, so -prune would delete the whole app");
        }
        let mut missing = Vec::new();
        for name in declared_namespaces.iter().chain(by_namespace.keys()) {
            match scope.context.client.namespace(name, &QueryOptions::default()).await {
                Err(error) if error.is_not_found() && declared_namespaces.contains(name) => missing.push(name.clone()),
                Err(error) if error.is_not_found() => {
                    bail!(
                        "there is no namespace {name:?}: {}",
                        scope.context.in_namespace("default").command("namespace apply", &[name])
                    )
                }
                Err(error) if !error.is_refusal() => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        missing.sort();
        missing.dedup();
        // Their objects are checked before a namespace is made for them.
        for (name, objects) in by_namespace.iter().filter(|(name, _)| missing.contains(name)) {
            let options = Options { may_wait: true, ..self.translation.options() };
            orch_kube::translate(objects, name, &options).map_err(|messages| refusal(&messages))?;
        }
        let mut repeated = self.input.render_again(scope, &self.translation, occasion)?;
        let mut request = |namespace: &str, given| Request {
            given,
            repeated: repeated.remove(namespace).unwrap_or_default(),
            has_driver: self.translation.driver.is_some(),
            pruned_app: self.input.app.clone().filter(|_| self.prune),
            options: self.translation.options(),
            ..Request::default()
        };
        Ok((by_namespace.into_iter().map(|(name, given)| (name.clone(), request(&name, given))).collect(), missing))
    }
}

/// What remains of a command whose plans are carried out.
#[derive(Default)]
struct Remainder {
    followed: Vec<Followed>,
    /// For the namespaces with intentions that are to be withdrawn once those jobs have rolled out.
    withdrawals: Requests,
}

/// Each namespace binds its claims by itself, and two claims on one PersistentVolume would be two writers.
fn ensure_volumes_are_bound_once(plans: &[Plan]) -> anyhow::Result<()> {
    let mut namespaces = BTreeMap::new();
    for plan in plans {
        for volume in &plan.bound_volumes {
            let namespace = plan.context.namespace();
            if let Some(other) = namespaces.insert(volume, namespace) {
                bail!(
                    "claims of the namespaces {other:?} and {namespace:?} would both get PersistentVolume/{volume}: \
                     give it a `claimRef` with a name and a namespace"
                );
            }
        }
    }
    Ok(())
}

/// All namespaces are planned before the first is changed.
async fn carry_out(context: &Context, requests: Requests) -> anyhow::Result<Remainder> {
    let contexts: Vec<Context> = requests.keys().map(|name| context.in_namespace(name)).collect();
    let has_objects = requests.values().any(|request| !request.given.is_empty());
    let work = async {
        let mut plans = Vec::new();
        for (context, request) in contexts.iter().zip(requests.into_values()) {
            plans.push(Plan::new(context, request).await?);
        }
        if has_objects {
            ensure_volumes_are_bound_once(&plans)?;
        }
        let mut remainder = Remainder::default();
        for plan in plans {
            let namespace = plan.context.namespace();
            if contexts.len() > 1 {
                terminal::line(context.style.bold(&format!("Namespace {namespace}")));
            }
            if plan.intentions.is_withdrawal_postponed {
                terminal::line(
                    "Earlier pods keep their network policies until an `apply` has seen their rollout succeed",
                );
                remainder.withdrawals.insert(namespace.to_owned(), Request::default());
            }
            remainder.followed.extend(plan.carry_out().await?);
        }
        Ok(remainder)
    };
    lock::hold(&contexts, Box::pin(work)).await
}

pub(super) async fn apply(scope: &Scope, args: ApplyArgs) -> CommandResult {
    let (requests, missing) = args.objects.requests(scope).await?;
    for name in missing {
        let namespace = orch_api::Namespace { name: name.clone(), ..Default::default() };
        scope
            .context
            .client
            .put_namespace(&namespace)
            .await
            .with_context(|| format!("cannot create the namespace {name:?}"))?;
        terminal::line(format!("Namespace/{name} created"));
    }
    let Remainder { followed, withdrawals } = carry_out(&scope.context, requests).await?;
    if args.detach {
        return Ok(SUCCESS);
    }
    // The lock has taken these signals over.
    let code = tokio::select! {
        result = follow::all(&followed, args.verbose) => result?,
        () = lock::interruption() => INTERRUPTED,
    };
    if code == SUCCESS && !withdrawals.is_empty() {
        carry_out(&scope.context, withdrawals).await?;
    }
    Ok(code)
}

pub(super) async fn diff(scope: &Scope, args: DiffArgs) -> CommandResult {
    let (requests, missing) = args.requests(scope).await?;
    let mut has_changes = !missing.is_empty();
    missing.iter().for_each(|name| terminal::line(format!("Namespace/{name} would be created")));
    for (name, request) in requests {
        if missing.contains(&name) {
            request.given.iter().for_each(|object| terminal::line(format!("{} would be created", object.id)));
        } else {
            has_changes |= Plan::new(&scope.context.in_namespace(&name), request).await?.show();
        }
    }
    Ok(if has_changes { PLAN_HAS_CHANGES } else { SUCCESS })
}

pub(super) async fn delete(scope: &Scope, args: DeleteArgs) -> CommandResult {
    let own = scope.context.namespace();
    let mut requests = Requests::new();
    if !args.input.is_empty() {
        let input = args.input.read(scope, &TranslationFlags::lenient(), Occasion::Installation)?;
        for name in input.declared_namespaces {
            let delete = scope.context.in_namespace("default").command("namespace delete", &[&name]);
            terminal::err(format!("Namespace/{name} stays, because it may have other jobs: {delete}"));
        }
        // With -app, the files stand for a release.
        let is_deleted = |object: &Object| args.input.app.is_none() || !object.outlives_app();
        for (name, objects) in input.by_namespace {
            requests
                .entry(name)
                .or_default()
                .deleted
                .extend(objects.into_iter().filter(is_deleted).map(|object| object.id));
        }
    } else if args.names.is_empty() {
        let app = args.input.app.context("name the objects, their files with -f, or their -app")?;
        requests.entry(own.to_owned()).or_default().pruned_app = Some(app);
    }
    for (kind, name) in named_objects(&args.names)? {
        let name = name.with_context(|| format!("name the objects of the kind {}", kind.name()))?;
        requests.entry(own.to_owned()).or_default().deleted.push(ObjectId::new(kind, name));
    }
    for request in requests.values_mut() {
        request.deletes_volumes = args.volumes;
        request.may_erase_volumes = args.now;
    }
    carry_out(&scope.context, requests).await.map(|_| SUCCESS)
}

/// `deploy/web svc/web`, `deploy web worker`, or `deploy,svc` for all of those kinds.
pub(super) fn named_objects(words: &[String]) -> anyhow::Result<Vec<(Kind, Option<&str>)>> {
    let kind = |word: &str| Kind::named(word).with_context(|| format!("no objects have the kind {word:?}"));
    let mut objects = Vec::new();
    match words {
        [kinds, names @ ..] if !kinds.contains('/') => {
            for word in kinds.split(',') {
                let kind = kind(word)?;
                objects.extend(
                    names
                        .iter()
                        .map(|name| (kind, Some(name.as_str())))
                        .chain(names.is_empty().then_some((kind, None))),
                );
            }
        }
        _ => {
            for word in words {
                let (word, name) = word.split_once('/').with_context(|| format!("write {word:?} as KIND/NAME"))?;
                objects.push((kind(word)?, Some(name)));
            }
        }
    }
    Ok(objects)
}
