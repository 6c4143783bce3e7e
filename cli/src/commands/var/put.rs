//! `orch var put`.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::{Context as _, bail};
use orch_api::Variable;
use orch_api::client::{Error, QueryOptions, VariableWritten};

use super::spec::{self, SpecFormat};
use super::{Format, conflict, render};
use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::parse_template;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct VarPutArgs {
    /// Path of the variable, or @file or - with a specification
    target: String,
    /// Items as key=value; with key=@file or key=- the value comes from a file or standard input. May begin with @file
    /// or -, a specification; key= then removes an item of it
    items: Vec<String>,
    /// Format of the specification [default: by the extension of the file, else json]
    #[arg(long = "in", value_name = "format")]
    input: Option<SpecFormat>,
    /// Also print the variable, with its values, in this format [default: none]
    #[arg(long, value_name = "format")]
    out: Option<Format>,
    /// Go template for -out go-template, which sees the fields of the JSON
    #[arg(long, value_name = "template", value_parser = parse_template, required_if_eq("out", "go-template"))]
    template: Option<String>,
    /// Update the variable only if it was last written at this index; 0 only creates it [default: that of the
    /// specification, else 0]
    #[arg(long, value_name = "index", conflicts_with = "force")]
    check_index: Option<u64>,
    /// Replace the variable whatever its index is
    #[arg(long)]
    force: bool,
    /// Keep the items that are not given, and remove those given as key=
    #[arg(long, conflicts_with = "force")]
    merge: bool,
    /// Jobs of its namespace that may read it under access control; repeatable. With -merge they are added, otherwise they
    /// replace the present readers [default: the readers stay]
    #[arg(long, value_name = "job", value_delimiter = ',', alias = "readers")]
    reader: Vec<String>,
    /// Remove these jobs from its readers; repeatable
    #[arg(long, value_name = "job", value_delimiter = ',', requires = "merge", conflicts_with = "force")]
    remove_reader: Vec<String>,
    #[command(flatten)]
    ui: UiFlag,
}

/// Attempts of `-merge` while others write the same variable.
const MERGE_ATTEMPTS: usize = 10;

pub(super) async fn run(context: &Context, args: VarPutArgs) -> CommandResult {
    let variable = variable_of(&args)?;
    let context = context.in_namespace(&variable.namespace);
    // A token may be allowed to write only.
    let replaced = if args.force { stored(&context, &variable.path).await.ok() } else { None };
    let (written, check_index) = if args.merge {
        merge(&context, &variable, &args).await?
    } else {
        let check_index = (!args.force).then_some(args.check_index.unwrap_or(variable.modify_index));
        (context.client.put_variable(&variable, check_index).await?, check_index)
    };
    let written = match written {
        VariableWritten::Done(written) => written,
        VariableWritten::Conflict(stored) => {
            terminal::err(conflict(&stored, check_index));
            return Ok(FAILURE);
        }
    };
    args.ui.open(&context, Page::Variable(&written.path));
    let keys = replaced.iter().flat_map(|replaced| replaced.items.keys());
    let dropped: Vec<_> = keys.filter(|key| !variable.items.contains_key(*key)).collect();
    if !dropped.is_empty() {
        terminal::err(format!("Dropped the items {dropped:?}; -merge keeps items that are not given"));
    }
    // Unlike Nomad, also into a pipe: that may be the log of a CI job.
    let default = if args.template.is_some() { Format::GoTemplate } else { Format::None };
    match args.out.unwrap_or(default) {
        Format::None => {
            let verb = if written.create_index == written.modify_index { "Created" } else { "Updated" };
            terminal::line(format!("{verb} variable {:?} with modify index {}", written.path, written.modify_index));
        }
        format => terminal::out(render(&written, format, args.template.as_deref(), context.style)?),
    }
    Ok(SUCCESS)
}

/// The stored variable; an empty one with index 0 if there is none.
async fn stored(context: &Context, path: &str) -> Result<Variable, Error> {
    match context.client.variable(path, &QueryOptions::default()).await {
        Ok((variable, _)) => Ok(variable),
        Err(error) if error.is_not_found() => Ok(Variable::default()),
        Err(error) => Err(error),
    }
}

/// Writes the given items over the stored ones. Returns the last outcome, with the index that it expected.
async fn merge(
    context: &Context,
    given: &Variable,
    args: &VarPutArgs,
) -> anyhow::Result<(VariableWritten, Option<u64>)> {
    let is_removed = |key: &String| args.items.iter().any(|item| item.strip_suffix('=') == Some(key));
    let mut attempts = 0;
    loop {
        let Variable { mut items, readers, modify_index, .. } = stored(context, &given.path).await?;
        if modify_index == 0 && given.items.is_empty() {
            bail!("there is no variable {:?}: to create it, give at least one item", given.path);
        }
        items.retain(|key, _| !is_removed(key));
        items.extend(given.items.clone());
        if items.is_empty() {
            bail!("no item would be left: `orch var purge` deletes a variable");
        }
        let check_index = Some(args.check_index.unwrap_or(modify_index));
        let readers = merged_readers(readers.unwrap_or_default(), given, args)?;
        let written = context.client.put_variable(&Variable { items, readers, ..given.clone() }, check_index).await?;
        attempts += 1;
        if matches!(written, VariableWritten::Done(_)) || args.check_index.is_some() || attempts == MERGE_ATTEMPTS {
            return Ok((written, check_index));
        }
    }
}

/// `None` if the arguments change no reader.
fn merged_readers(
    mut readers: Vec<String>,
    given: &Variable,
    args: &VarPutArgs,
) -> anyhow::Result<Option<Vec<String>>> {
    // A misspelt name must not pass for a revocation.
    if let Some(unknown) = args.remove_reader.iter().find(|job| !readers.contains(job)) {
        bail!("job {unknown:?} is no reader of the variable, whose readers are {readers:?}");
    }
    readers.retain(|job| !args.remove_reader.contains(job));
    readers.extend(given.readers.iter().flatten().cloned());
    Ok((given.readers.is_some() || !args.remove_reader.is_empty()).then_some(readers))
}

/// The variable that the arguments describe.
fn variable_of(args: &VarPutArgs) -> anyhow::Result<Variable> {
    let spec_file = |text: &str| text.strip_prefix('@').or((text == "-").then_some("-")).map(str::to_owned);
    let mut items = args.items.iter().peekable();
    let mut variable = match spec_file(&args.target) {
        Some(file) => spec::read(&file, args.input)?,
        None if args.target.contains('=') => bail!("the first argument is the path of the variable, not an item"),
        None => {
            let file = items.next_if(|item| spec_file(item).is_some());
            let spec = file.and_then(|item| spec_file(item)).map(|file| spec::read(&file, args.input)).transpose()?;
            let (namespace, path) = spec::split_path(&args.target)?;
            let spec = spec.unwrap_or_default();
            let namespace = if namespace.is_empty() { spec.namespace } else { namespace };
            Variable { namespace, path, ..spec }
        }
    };
    set_items(&mut variable.items, items)?;
    if !args.reader.is_empty() {
        variable.readers = Some(args.reader.clone());
    }
    if variable.path.is_empty() {
        bail!("the specification has no path: add it, or give it as the first argument");
    }
    if variable.items.is_empty() && !args.merge {
        bail!("a variable needs at least one item, such as user=app");
    }
    Ok(variable)
}

fn set_items<'a>(items: &mut BTreeMap<String, String>, given: impl Iterator<Item = &'a String>) -> anyhow::Result<()> {
    for item in given {
        // The text may be a secret with a forgotten key, so it is not repeated.
        let (key, value) = item.split_once('=').context("an item must have the form key=value")?;
        let value = match value {
            "" => {
                items.remove(key);
                continue;
            }
            "-" => {
                let mut text = String::new();
                std::io::stdin().read_to_string(&mut text).context("cannot read standard input")?;
                if text.ends_with('\n') && text.lines().count() == 1 {
                    terminal::err(format!(
                        "The value of {key:?} ends with a line break, which `printf %s` does not add"
                    ));
                }
                text
            }
            value => match value.strip_prefix('@') {
                // The name may be a secret that begins with @.
                Some(file) => std::fs::read_to_string(file).with_context(|| {
                    format!("cannot read the file of {key:?}; write \\@ if its value begins with @")
                })?,
                // Nomad's escape for a value that begins with @.
                None => value.strip_prefix('\\').filter(|rest| rest.starts_with('@')).unwrap_or(value).to_owned(),
            },
        };
        items.insert(key.to_owned(), value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(target: &str, items: &[&str]) -> anyhow::Result<Variable> {
        variable_of(&VarPutArgs {
            template: None,
            ui: UiFlag::default(),
            target: target.into(),
            items: items.iter().map(|item| (*item).to_owned()).collect(),
            input: None,
            out: None,
            check_index: None,
            force: false,
            merge: false,
            reader: Vec::new(),
            remove_reader: Vec::new(),
        })
    }

    #[test]
    fn items_come_from_arguments_files_and_a_specification() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let secret = path("secret", "\u{feff}line 1\nline 2");
        let spec = path("v.hcl", "path = \"a\"\nitems {\n  x = \"1\"\n  y = \"2\"\n}\n");
        let variable = parsed("prod.app/db", &["user=app=1", &format!("key=@{secret}"), "mail=\\@b"]).unwrap();
        assert_eq!((variable.namespace.as_str(), variable.path.as_str()), ("prod", "app/db"));
        assert_eq!(variable.items["user"], "app=1");
        assert_eq!((variable.items["key"].as_str(), variable.items["mail"].as_str()), ("\u{feff}line 1\nline 2", "@b"));
        let variable = parsed(&format!("@{spec}"), &["x=", "z=3"]).unwrap();
        assert_eq!((variable.path.as_str(), variable.items.len()), ("a", 2));
        assert_eq!(parsed("other", &[&format!("@{spec}")]).unwrap().path, "other");
    }

    #[test]
    fn an_item_without_a_key_is_refused_without_repeating_it() {
        let error = parsed("app", &["hunter2"]).unwrap_err().to_string();
        assert!(error.contains("key=value") && !error.contains("hunter2"), "{error}");
        assert!(parsed("app", &[]).is_err());
    }

    #[test]
    fn no_mistake_repeats_a_value() {
        let dir = tempfile::tempdir().unwrap();
        let spec = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), text).unwrap();
            format!("@{}", dir.path().join(name).display())
        };
        for (target, item, hint) in [
            ("password=hunter2".to_owned(), "user=app", "path"),
            ("app".to_owned(), "password=@hunter2", "password"),
            (spec("open.hcl", "items {\n  password = \"hunter2\n}\n"), "a=b", "open.hcl:2"),
            (spec("bare.hcl", "items {\n  password = hunter2\n}\n"), "a=b", "bare.hcl:2"),
            (spec("misplaced.hcl", "path = \"app\"\npassword = \"hunter2\"\n"), "a=b", "misplaced.hcl:2"),
            (spec("text.json", r#"{"Items": "hunter2"}"#), "a=b", "text.json:1"),
        ] {
            let error = terminal::describe(&parsed(&target, &[item]).unwrap_err());
            assert!(error.contains(hint) && !error.contains("hunter2"), "{error}");
        }
    }
}
