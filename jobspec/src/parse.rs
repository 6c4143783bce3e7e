//! Parses a job file: syntax, variables, then the job block.

use std::cell::RefCell;
use std::sync::Arc;

use orch_hcl::{
    Block, BodyReader, Diagnostic, Diagnostics, Document, FileAccess, Labels, Scope, Severity, Source, Span,
    UnknownRoots, VariableInputs, resolve_variables,
};
use orch_model::Job;

use crate::blocks;
use crate::keys::SupportedKey;
use crate::places::Places;

/// Values for the variables of a job file, in ascending order of precedence.
#[derive(Debug, Clone, Default)]
pub struct Variables {
    /// Names and values from the environment, without the prefix. Undeclared names are ignored.
    pub environment: Vec<(String, String)>,
    /// Variable files in HCL or JSON, in the order given.
    pub files: Vec<Source>,
    /// Names and values from the command line, in the order given.
    pub flags: Vec<(String, String)>,
    /// Whether a value for an undeclared variable is a warning instead of an error.
    pub allow_undeclared: bool,
}

/// Options for parsing a job file.
#[derive(Debug, Clone)]
pub struct ParseOptions {
    /// Values for variables.
    pub variables: Variables,
    /// Access of functions such as `file` to the file system.
    pub file_access: FileAccess,
}

/// No variables and no access to files, as for jobs that a server receives.
impl Default for ParseOptions {
    fn default() -> Self {
        Self { variables: Variables::default(), file_access: FileAccess::Disabled }
    }
}

/// A parsed job, without defaults and before admission.
#[derive(Debug)]
pub struct Parsed {
    /// The job.
    pub job: Job,
    /// Warnings of the parser.
    pub warnings: Diagnostics,
    /// Locations of its fields in the job file.
    pub places: Places,
}

/// The valid parts of a job file, with all errors.
#[derive(Debug)]
pub struct Partial {
    /// The job without its invalid parts; `None` after a syntax error, an invalid variable, or without a job block.
    pub parsed: Option<Parsed>,
    /// All errors, sorted by location.
    pub errors: Diagnostics,
}

/// Parses a job file in HCL or its JSON syntax.
///
/// # Errors
///
/// All errors and warnings, sorted by location.
pub fn parse(source: Source, options: &ParseOptions) -> Result<Parsed, Diagnostics> {
    let Partial { parsed, errors } = parse_lenient(source, options);
    match parsed {
        Some(parsed) if !errors.has_errors() => Ok(parsed),
        Some(parsed) => {
            errors.extend(parsed.warnings);
            Err(sorted(errors))
        }
        None => Err(errors),
    }
}

/// Parses the valid parts of a job file, so that they can be checked too.
pub fn parse_lenient(source: Source, options: &ParseOptions) -> Partial {
    let diagnostics = Diagnostics::new();
    let read = read(source, options, &diagnostics, Places::new);
    let (errors, warnings) = split(sorted(diagnostics));
    let parsed = read.map(|(job, places)| Parsed { job, warnings, places });
    Partial { parsed, errors }
}

/// The keys that the parser supports in the blocks of a job file, whether or not the file sets them.
pub fn supported_keys(source: Source) -> Vec<SupportedKey> {
    let read = read(source, &ParseOptions::default(), &Diagnostics::new(), Places::with_keys);
    read.map(|(_, places)| places.into_keys()).unwrap_or_default()
}

fn read(
    source: Source,
    options: &ParseOptions,
    diagnostics: &Diagnostics,
    new_places: fn(Arc<Source>) -> Places,
) -> Option<(Job, Places)> {
    let keep = |document: Result<Document, Diagnostics>| document.map_err(|errors| diagnostics.extend(errors)).ok();
    let document = keep(orch_hcl::parse(source));
    let files: Option<Vec<Document>> =
        options.variables.files.iter().map(|file| keep(orch_hcl::parse(file.clone()))).collect();
    let document = document?;
    let files = files?;
    let Variables { environment, files: _, flags, allow_undeclared } = options.variables.clone();
    let inputs = VariableInputs { environment, files, flags, allow_undeclared };

    let scope = Scope::new(UnknownRoots::KeepLiteral, options.file_access.clone());
    let mut top = document.reader(&scope, diagnostics);
    if is_api_json(&mut top) {
        let help = "use -json to submit it, or rewrite it as {\"job\": {\"<id>\": {..}}}";
        let message = "this job is in the JSON of the API, not in the JSON syntax of HCL";
        diagnostics.push(Diagnostic::error(document.source(), Span::new(0, 1), message).with_help(help));
        return None;
    }
    let scope = resolve_variables(&mut top, &inputs);
    let block = job_block(&mut top, diagnostics);
    top.finish();
    let scope = scope?;
    let block = block?;
    let places = RefCell::new(new_places(Arc::clone(document.source())));
    let job = blocks::read_job(&block, scope, &places);
    Some((job, places.into_inner()))
}

fn is_api_json(top: &mut BodyReader<'_>) -> bool {
    top.source().text().trim_start().starts_with('{')
        && !top.contains("job")
        && ["Job", "ID", "TaskGroups"].iter().any(|key| top.contains(key))
}

fn job_block<'d>(top: &mut BodyReader<'d>, diagnostics: &Diagnostics) -> Option<Block<'d>> {
    let is_written = top.contains("job");
    let mut blocks = top.blocks_with("job", Labels::Exactly(&["id"])).into_iter();
    let first = blocks.next();
    for second in blocks {
        second.error("Duplicate job block: a file holds exactly one job");
    }
    if first.is_none() && !is_written {
        let help = "write `job \"name\" {` around the groups";
        diagnostics.push(Diagnostic::error(top.source(), top.span(), "Missing job block").with_help(help));
    }
    first
}

/// Separates errors and warnings.
fn split(diagnostics: Diagnostics) -> (Diagnostics, Diagnostics) {
    let errors = Diagnostics::new();
    let warnings = Diagnostics::new();
    for diagnostic in diagnostics.into_vec() {
        match diagnostic.severity {
            Severity::Error => errors.push(diagnostic),
            Severity::Warning => warnings.push(diagnostic),
        }
    }
    (errors, warnings)
}

/// Sorts diagnostics by location.
pub(crate) fn sorted(diagnostics: Diagnostics) -> Diagnostics {
    let mut list = diagnostics.into_vec();
    list.sort_by(|a, b| (&a.file, a.line, a.column).cmp(&(&b.file, b.line, b.column)));
    let result = Diagnostics::new();
    for diagnostic in list {
        result.push(diagnostic);
    }
    result
}
