//! Renders a template once.

use std::collections::BTreeMap;

use orch_go_template::{Error, Limits, LineError, Options, ParsedTemplate, RenderContext, Value, execute, parse};

use crate::context::{Reads, TaskContext};
use crate::data::{DataSource, Dependency, Fingerprint};
use crate::functions;
use crate::sandbox::{FileStamp, Sandbox};
use crate::template::{Source, Template};

/// A rendered template.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rendered {
    /// The output; incomplete unless `missing` is empty.
    pub content: Vec<u8>,
    /// Everything that was read, sorted.
    pub reads: Vec<Dependency>,
    /// Dependencies that are not available yet, sorted.
    pub missing: Vec<Dependency>,
}

/// A rendering with the state of the files and data that it read.
#[derive(Debug)]
pub(crate) struct RenderAttempt {
    pub(crate) rendered: Rendered,
    pub(crate) files: BTreeMap<String, Option<FileStamp>>,
    pub(crate) lookups: BTreeMap<Dependency, Fingerprint>,
}

/// Renders a template once, without writing a file. Blocks, so it must not run on an async thread.
pub fn render(
    template: &Template,
    data: &dyn DataSource,
    sandbox: &Sandbox,
    limits: Limits,
) -> Result<Rendered, Error> {
    let parsed = parse_source(template, sandbox, limits)?;
    render_parsed(template, &parsed, data, sandbox, limits).map(|attempt| attempt.rendered)
}

/// Reads and parses the source of a template.
pub(crate) fn parse_source(template: &Template, sandbox: &Sandbox, limits: Limits) -> Result<ParsedTemplate, Error> {
    let failed = |cause: String| LineError::without_line(cause).in_template(template.name());
    sandbox.check(template).map_err(|cause| Error { permanent: true, ..failed(cause) })?;
    let read;
    let text = match &template.source {
        Source::Inline(text) => text,
        Source::File(path) => {
            let found = sandbox.read(path, limits.output).map_err(failed)?;
            let (content, _) = found.ok_or_else(|| failed(format!("source {} does not exist", path.display())))?;
            read = String::from_utf8(content)
                .map_err(|_| failed(format!("source {} is not UTF-8 text", path.display())))?;
            &read
        }
    };
    if text.len() > limits.output {
        return Err(failed(format!("the template is larger than {} MiB", limits.output >> 20)));
    }
    // A source file may be fixed before the next attempt.
    let permanent = matches!(template.source, Source::Inline(_));
    parse(text, &template.left_delim, &template.right_delim, functions::table)
        .map_err(|error| Error { permanent, ..error.in_template(template.name()) })
}

/// Executes a parsed template.
pub(crate) fn render_parsed(
    template: &Template,
    parsed: &ParsedTemplate,
    data: &dyn DataSource,
    sandbox: &Sandbox,
    limits: Limits,
) -> Result<RenderAttempt, Error> {
    let mut reads = Reads::default();
    let mut call = |render: &mut RenderContext, name: &str, args: &[Value]| {
        functions::call(&mut TaskContext { data, sandbox, reads: &mut reads, render }, name, args)
    };
    let options = Options { limits, error_on_missing_key: template.error_on_missing_key, ..Options::default() };
    let result = execute(parsed, &Value::Nil, options, Some(&mut call));
    let Reads { files, lookups, missing } = reads;
    let content = match result {
        Ok(content) => content,
        // Missing dependencies read as empty, which may be the only cause of the error.
        Err(_) if !missing.is_empty() => Vec::new(),
        Err(error) => return Err(error.in_template(template.name())),
    };
    let reads = files.keys().cloned().map(Dependency::File).chain(lookups.keys().cloned()).collect();
    let rendered = Rendered { content, reads, missing: missing.into_iter().collect() };
    Ok(RenderAttempt { rendered, files, lookups })
}

#[cfg(test)]
mod tests;
