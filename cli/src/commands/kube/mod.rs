//! `orch kube …`. The crate `orch-kube` reads and translates the objects; these commands store them, and act on the result.
//!
//! Each command translates all objects of a namespace. `plan` compares the result with the cluster without writing, and
//! `change` carries a plan out.

mod access;
mod apply;
mod change;
mod convert;
mod follow;
mod get;
mod input;
mod jobs;
mod lock;
mod plan;
mod release;
mod store;
mod volumes;

use anyhow::ensure;
use clap::Subcommand;

use super::with_context;
use crate::context::{Context, GeneralOptions};
use crate::exit::{CommandResult, PLAN_FAILED};
use crate::terminal;

/// Requests that a command has open at once.
const PARALLEL_REQUESTS: usize = 16;

#[derive(Debug, clap::Args)]
#[command(disable_help_subcommand = true)]
pub(crate) struct KubeArgs {
    /// Like -namespace, and an object that names another namespace is an error
    #[arg(short = 'n', global = true, value_name = "namespace")]
    only_namespace: Option<String>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create or update objects, and wait for the jobs that change
    Apply(apply::ApplyArgs),
    /// Show what apply would change; the exit code is 0 for nothing, 1 for something, and 255 for an error
    Diff(apply::DiffArgs),
    /// List the applied objects, with what each has become and its health
    Get(get::GetArgs),
    /// Remove objects, with their jobs; volumes stay
    Delete(apply::DeleteArgs),
    /// Print the job files that apply would submit
    Convert(convert::ConvertArgs),
}

/// The namespace of a command.
struct Scope {
    /// In the namespace of the objects that name none.
    context: Context,
    /// Whether objects must not name another.
    is_exclusive: bool,
}

pub(super) fn run(general: &GeneralOptions, KubeArgs { only_namespace, verb }: KubeArgs) -> CommandResult {
    // Lets the linker drop the translation from the small binaries.
    ensure!(cfg!(feature = "server"), "this edition of orch has no `kube`: use the whole one");
    let is_diff = matches!(verb, Verb::Diff(_));
    let result = with_context(general, async |context| {
        let context = context.in_namespace(only_namespace.as_deref().unwrap_or_default());
        ensure!(!context.all_namespaces(), "objects are in one namespace: name it with -n");
        let scope = Scope { context, is_exclusive: only_namespace.is_some() };
        match verb {
            Verb::Apply(args) => apply::apply(&scope, args).await,
            Verb::Diff(args) => apply::diff(&scope, args).await,
            Verb::Get(args) => get::run(&scope.context, args).await,
            Verb::Delete(args) => apply::delete(&scope, args).await,
            Verb::Convert(args) => convert::run(&scope, &args),
        }
    });
    match result {
        Err(error) if is_diff => {
            terminal::err(terminal::describe(&error));
            Ok(PLAN_FAILED)
        }
        result => result,
    }
}
