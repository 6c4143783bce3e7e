//! `orch kube convert`.

use std::path::PathBuf;

use orch_kube::TranslatedJob;
use orch_model::Namespace;
use orch_render::refusal;

use super::Scope;
use super::input::{InputFlags, Occasion, TranslationFlags, print_warnings};
use crate::commands::imported::files::{self, OutputFile};
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(super) struct ConvertArgs {
    #[command(flatten)]
    input: InputFlags,
    /// Write the jobs, volumes, secrets and intentions to files in this directory, and print the commands that submit them
    #[arg(long, value_name = "directory")]
    out: Option<PathBuf>,
    #[command(flatten)]
    translation: TranslationFlags,
}

pub(super) fn run(scope: &Scope, args: &ConvertArgs) -> CommandResult {
    let input = args.input.read(scope, &args.translation, Occasion::Installation)?;
    print_warnings(&input.warnings);
    let mut output = Vec::new();
    let mut texts = Vec::new();
    for (namespace, objects) in &input.by_namespace {
        let translation = orch_kube::translate(objects, namespace, &args.translation.options());
        let translation = translation.map_err(|messages| refusal(&messages))?;
        print_warnings(&translation.warnings);
        for job in &translation.jobs {
            super::jobs::read(job)?;
        }
        if args.out.is_none() {
            texts.extend(translation.jobs.into_iter().map(|job| job.file.text));
            continue;
        }
        let variables: Vec<_> = translation.jobs.iter().filter_map(|job| job.variable.clone()).collect();
        let mut own: Vec<OutputFile> = translation.jobs.iter().filter_map(intentions_file).collect();
        own.extend(files::of(
            translation.volumes,
            &variables,
            translation.jobs.into_iter().map(|job| job.file).collect(),
        ));
        if namespace != Namespace::DEFAULT {
            own.iter_mut().for_each(|file| file.move_to(namespace));
        }
        output.extend(files::of(Vec::new(), &translation.certificates, Vec::new()).into_iter().chain(own));
    }
    match &args.out {
        Some(directory) => {
            input.declared_namespaces.iter().for_each(|name| terminal::line(format!("orch namespace apply {name}")));
            files::write(directory, &output)?;
        }
        None => terminal::out(texts.join("\n")),
    }
    Ok(SUCCESS)
}

fn intentions_file(job: &TranslatedJob) -> Option<OutputFile> {
    let destination = &job.intentions.first()?.destination;
    let text = orch_hcl::write(|file| {
        file.attribute("Kind", &"service-intentions".into());
        file.attribute("Name", &destination.name.as_str().into());
        for intention in &job.intentions {
            file.block("Sources", |source| {
                source.attribute("Namespace", &intention.source.namespace.as_str().into());
                source.attribute("Name", &intention.source.name.as_str().into());
                source.attribute("Action", &intention.action.to_string().as_str().into());
                if !intention.ports.is_empty() {
                    let ports: Vec<orch_hcl::Value> =
                        intention.ports.iter().map(|port| i64::from(*port).into()).collect();
                    source.attribute("Ports", &ports.into());
                }
            });
        }
    });
    let name = format!("{}.intentions.hcl", job.file.name);
    Some(OutputFile { name, text, is_private: false, command: "orch intention apply ".to_owned() })
}
