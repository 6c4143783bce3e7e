//! Executes the templates of a pack and of its dependencies.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use orch_go_template::{EvalError, LineError, ParsedTemplate, SharedDefinitions, Value, execute, parse};
use orch_hcl::Source;

use crate::context;
use crate::error::Error;
use crate::functions::{Externals, LEFT, OF_CONTEXT, RIGHT, lookup, options};
use crate::host::{Host, MAX_BYTES};
use crate::pack::Pack;

/// What Go prints for nil. Nomad Pack removes it.
const NO_VALUE: &str = "<no value>";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenderedFile {
    /// Relative, and without `..`: `PACK/NAME`, or `PACK/DEPENDENCY/NAME`.
    pub path: PathBuf,
    /// The path of its template.
    pub template: String,
    pub text: String,
}

impl RenderedFile {
    pub fn is_job(&self) -> bool {
        self.template.ends_with(".nomad.tpl")
    }
}

/// The parsed templates of one pack, by their names.
type Templates<'p> = BTreeMap<&'p str, (&'p Source, ParsedTemplate)>;

impl Pack {
    /// The files that the templates give, without the blank ones.
    ///
    /// # Errors
    /// The first template that fails, with its line.
    pub fn render(&self, host: &dyn Host) -> Result<Vec<RenderedFile>, Error> {
        let packs = self.with_dependencies();
        let parsed = packs.iter().map(|(_, pack)| pack.parse_templates()).collect::<Result<Vec<_>, _>>()?;
        let of_all = definitions(SharedDefinitions::default(), parsed.iter().rev());
        let mut files = Vec::new();
        let mut bytes = 0;
        for ((aliases, pack), templates) in packs.iter().zip(parsed) {
            // Most packs define `job_name`, and each means its own.
            let definitions = Arc::new(definitions(of_all.clone(), [&templates]));
            let dot = self.context_of(pack, templates.values().map(|(_, template)| template))?;
            let folder: PathBuf = [self.metadata.name.as_str()].iter().chain(aliases).collect();
            for (name, (source, template)) in templates.into_iter().filter(|(name, _)| !is_helper(name)) {
                let text = self.run(host, source, template, &definitions, &dot)?;
                bytes += text.len();
                if bytes > MAX_BYTES {
                    return Err(Error(format!("{}: a pack can render {} MiB", source.name(), MAX_BYTES >> 20)));
                } else if !text.trim().is_empty() {
                    files.push(RenderedFile { path: folder.join(name), template: source.name().to_owned(), text });
                }
            }
        }
        Ok(files)
    }

    /// The text of `outputs.tpl`, which is shown after a run; empty without that file.
    ///
    /// # Errors
    /// The line at which a template fails.
    pub fn render_outputs(&self, host: &dyn Host) -> Result<String, Error> {
        let Some(source) = &self.outputs else { return Ok(String::new()) };
        let packs = self.with_dependencies();
        let parsed = packs.iter().map(|(_, pack)| pack.parse_templates()).collect::<Result<Vec<_>, _>>()?;
        let definitions = Arc::new(definitions(SharedDefinitions::default(), parsed.iter().rev()));
        let outputs = parse_template(source)?;
        let own = parsed.iter().take(1).flat_map(BTreeMap::values).map(|(_, template)| template);
        let dot = self.context_of(self, own.chain([&outputs]))?;
        self.run(host, source, outputs, &definitions, &dot)
    }

    fn run(
        &self,
        host: &dyn Host,
        source: &Source,
        mut template: ParsedTemplate,
        definitions: &Arc<SharedDefinitions>,
        dot: &Value,
    ) -> Result<String, Error> {
        template.share(definitions);
        let externals = Externals { host, root: &self.directory, definitions, nesting: 0 };
        let bytes = execute(&template, dot, options(), Some(&mut |ctx, name, args| externals.call(ctx, name, args)));
        let text = String::from_utf8(bytes.map_err(|error| located(source, error))?);
        let text =
            text.map_err(|_| Error(format!("{}: its result is not UTF-8; `b64enc` encodes any file", source.name())))?;
        Ok(text.replace(NO_VALUE, ""))
    }

    fn parse_templates(&self) -> Result<Templates<'_>, Error> {
        self.templates.iter().map(|(name, source)| Ok((name.as_str(), (source, parse_template(source)?)))).collect()
    }

    /// The dot for the `templates` of `pack`, which is this pack or a dependency.
    ///
    /// A pack that only calls the helpers of a dependency names no function itself, so it gets both contexts at once.
    fn context_of<'t>(
        &self,
        pack: &Self,
        mut templates: impl Iterator<Item = &'t ParsedTemplate>,
    ) -> Result<Value, Error> {
        let is_current = templates.any(|template| OF_CONTEXT.iter().any(|name| template.calls_external(name)));
        let build = || {
            let current = context::current(pack)?;
            if is_current {
                return Ok(current);
            }
            context::merged(&current, &context::former(self, pack)?)
        };
        build().map_err(|EvalError(cause)| Error(format!("the variables of {}: {cause}", pack.directory.display())))
    }
}

fn is_helper(name: &str) -> bool {
    name.split('/').any(|part| part.starts_with('_'))
}

/// Adds the named templates of `packs`. The last one of a name counts.
fn definitions<'a>(
    mut all: SharedDefinitions,
    packs: impl IntoIterator<Item = &'a Templates<'a>>,
) -> SharedDefinitions {
    packs.into_iter().flat_map(BTreeMap::values).for_each(|(source, template)| all.add(source.name(), template));
    all
}

fn parse_template(source: &Source) -> Result<ParsedTemplate, Error> {
    parse(source.text(), LEFT, RIGHT, lookup).map_err(|error| located(source, error))
}

fn located(source: &Source, LineError { line, cause }: LineError) -> Error {
    let cause = cause.replace("{{ ", "[[ ").replace(" }}", " ]]");
    let Some(line) = line else { return Error(format!("{}: error: {cause}", source.name())) };
    let excerpt: String = source.line(line).trim().chars().take(200).collect();
    Error(format!("{}:{line}: error: {cause}\n  {excerpt}", source.name()))
}
