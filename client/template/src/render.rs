//! Renders a template once.

use std::collections::BTreeMap;
use std::thread;

use crate::context::RenderContext;
use crate::data::{DataSource, Dependency, Fingerprint};
use crate::error::{Error, LineError};
use crate::execute::execute;
use crate::functions::FunctionSet;
use crate::parse::{ParsedTemplate, parse};
use crate::sandbox::{FileStamp, Sandbox};
use crate::template::{Limits, Source, Template};
use crate::value::Value;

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

/// Stack size for parsing and executing, which are recursive.
const STACK_BYTES: usize = 16 << 20;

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
    sandbox.check(template).map_err(|cause| LineError::without_line(cause).permanent().in_template(template.name()))?;
    let inline = matches!(template.source, Source::Inline(_));
    on_large_stack(|| {
        let read;
        let text = match &template.source {
            Source::Inline(text) => text,
            Source::File(path) => {
                let found = sandbox.read(path, limits.output).map_err(LineError::without_line)?;
                let (content, _) = found
                    .ok_or_else(|| LineError::without_line(format!("source {} does not exist", path.display())))?;
                read = String::from_utf8(content)
                    .map_err(|_| LineError::without_line(format!("source {} is not UTF-8 text", path.display())))?;
                &read
            }
        };
        if text.len() > limits.output {
            return Err(LineError::without_line(format!("the template is larger than {} MiB", limits.output >> 20)));
        }
        let parsed = parse(text, &template.left_delim, &template.right_delim, FunctionSet::Task);
        // A source file may be fixed before the next attempt.
        parsed.map_err(|error| if inline { error.permanent() } else { error })
    })
    .map_err(|error| error.in_template(template.name()))
}

/// Executes a parsed template.
pub(crate) fn render_parsed(
    template: &Template,
    parsed: &ParsedTemplate,
    data: &dyn DataSource,
    sandbox: &Sandbox,
    limits: Limits,
) -> Result<RenderAttempt, Error> {
    on_large_stack(|| {
        let mut ctx = RenderContext::new(data, sandbox, limits);
        let result = execute(parsed, &mut ctx, template.error_on_missing_key, &Value::Nil);
        let content = match result {
            Ok(content) => content,
            // Missing dependencies read as empty, which may be the only cause of the error.
            Err(_) if !ctx.missing.is_empty() => Vec::new(),
            Err(error) => return Err(error),
        };
        let RenderContext { files, lookups, missing, .. } = ctx;
        let reads = files.keys().cloned().map(Dependency::File).chain(lookups.keys().cloned()).collect();
        let rendered = Rendered { content, reads, missing: missing.into_iter().collect() };
        Ok(RenderAttempt { rendered, files, lookups })
    })
    .map_err(|error| error.in_template(template.name()))
}

/// Runs `work` on a thread with a large stack and waits for it.
pub(crate) fn on_large_stack<T: Send>(work: impl FnOnce() -> Result<T, LineError> + Send) -> Result<T, LineError> {
    let builder = thread::Builder::new().name("template".into()).stack_size(STACK_BYTES);
    thread::scope(|scope| {
        let thread = builder
            .spawn_scoped(scope, work)
            .map_err(|error| LineError::without_line(format!("cannot start a thread for rendering: {error}")))?;
        thread.join().unwrap_or_else(|_| Err(LineError::without_line("rendering panicked")))
    })
}

#[cfg(test)]
mod tests;
