//! Small files in HCL 1, such as those of volumes and intentions.

use orch_hcl::{BodyReader, Diagnostics, FileAccess, Scope, Source, UnknownRoots, parse_hcl1};

/// Decodes HCL 1 with `decode`. The error lists all mistakes with their positions.
pub fn decode_hcl<T>(
    source: Source,
    decode: impl FnOnce(&mut BodyReader<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let document = parse_hcl1(source)?;
    let diagnostics = Diagnostics::new();
    let scope = Scope::new(UnknownRoots::KeepInQuotes, FileAccess::Disabled);
    let mut body = document.reader(&scope, &diagnostics);
    let value = decode(&mut body)?;
    body.finish();
    if diagnostics.has_errors() {
        return Err(diagnostics.into());
    }
    Ok(value)
}
