//! The files of standalone services, with the intentions beside them.

use std::path::Path;

use anyhow::anyhow;
use orch_model::apps::ServiceRendering;

use super::{Output, Repository};
use crate::{decode_hcl, service_file};

/// Consul's definitions and configuration entries often have the same ending, and one of these keys.
const KEYS_OF_CONSUL: [&str; 4] = ["service", "services", "Kind", "kind"];

pub(super) fn service(
    repository: &Repository<'_>,
    file: &Path,
    stem: &Path,
    output: &mut Output,
) -> anyhow::Result<()> {
    let source = repository.read(file)?;
    let file = file.display().to_string();
    let mut is_of_consul = false;
    let decoded = decode_hcl(source, |body| {
        is_of_consul = KEYS_OF_CONSUL.iter().any(|key| body.contains(key));
        service_file::decode(body).map_err(|problem| anyhow!("{file}: {problem}"))
    });
    if is_of_consul {
        output.warn(format!("{file} is not read: it is written for Consul, not for `orch service apply`"));
        return Ok(());
    }
    let mut service = decoded?;
    if service.namespace.is_empty() {
        service.namespace.clone_from(&output.namespace);
    }
    let service = service.canonical().map_err(|problem| anyhow!("{file}: {problem}"))?;
    let intentions = repository.intentions(stem, &service.namespace)?;
    output.add_service(ServiceRendering { service, file, intentions });
    Ok(())
}
