//! Job files and packs, with the values and intentions beside them.

use std::path::Path;

use orch_hcl::FileAccess;
use orch_jobspec::{ParseOptions, Variables};
use orch_pack::{Pack, Values};

use super::folders::VALUES_ENDING;
use super::{Output, Repository, with_ending};
use crate::job_file::{read_json, read_with};
use crate::pack::PackOrigin;

const PACK_VALUES: &str = "values.hcl";

pub(super) fn job(repository: &Repository<'_>, file: &Path, stem: &Path, output: &mut Output) -> anyhow::Result<()> {
    let source = repository.read(file)?;
    let values = repository.read_if_present(&with_ending(stem, VALUES_ENDING))?;
    let read = if file.extension().is_some_and(|extension| extension == "json") {
        anyhow::ensure!(
            values.is_none(),
            "{}: a job in JSON has no variables, but there is a file with values",
            file.display()
        );
        read_json(&source)?
    } else {
        let variables = Variables { files: values.into_iter().collect(), ..Variables::default() };
        let file_access = FileAccess::Confined(repository.confinement(file.parent().unwrap_or(Path::new(""))));
        read_with(source, ParseOptions { variables, file_access })?
    };
    let rendering = output.add_job(read, file.display().to_string())?;
    rendering.intentions = repository.intentions(stem, rendering.job.namespace.as_str())?;
    Ok(())
}

/// The values in the pack's folder, and then those beside it: several environments can link to one pack.
pub(super) fn pack(repository: &Repository<'_>, folder: &Path, output: &mut Output) -> anyhow::Result<()> {
    let host = repository.host();
    let name = repository.name_of(folder);
    let mut pack = Pack::load(&host, if folder.as_os_str().is_empty() { Path::new(".") } else { folder })?;
    let mut files = Vec::new();
    for path in [folder.join(PACK_VALUES), with_ending(folder, VALUES_ENDING)] {
        files.extend(repository.read_if_present(&path)?);
    }
    let unset = pack.set_values(&Values { files, ..Values::default() })?;
    if !unset.is_empty() {
        output.warn(format!("{}: these variables have no value: {}", folder.display(), unset.join(", ")));
    }
    // Without the folder's path, so that to move it changes no job.
    let jobs = PackOrigin::of_folder(&name, &name).jobs(&pack.render(&host)?, &host)?;
    for (position, read) in jobs.into_iter().enumerate() {
        let file = read.path.display().to_string();
        let rendering = output.add_job(read, file)?;
        if position == 0 {
            rendering.intentions = repository.intentions(folder, rendering.job.namespace.as_str())?;
        }
    }
    Ok(())
}
