//! `orch service apply`, and the description of a standalone service in `service info`.

use std::path::PathBuf;

use anyhow::anyhow;
use orch_api::service::StandaloneService;
use orch_render::service_file::decode;

use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Pairs;
use crate::terminal;

const MAX_FILE_MEBIBYTES: u64 = 1;

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceApplyArgs {
    /// File with the specification of the service (- for standard input)
    file: PathBuf,
    /// Read the file as JSON instead of HCL
    #[arg(long)]
    json: bool,
}

pub(super) async fn apply(context: &Context, args: ServiceApplyArgs) -> CommandResult {
    let source = spec_file::read_at_most(&args.file, MAX_FILE_MEBIBYTES)?;
    let file = source.name().to_owned();
    let service: StandaloneService =
        if args.json { spec_file::decode_json(&source)? } else { spec_file::decode_hcl(source, decode)? };
    let service = service.canonical().map_err(|problem| anyhow!("{file}: {problem}"))?;
    for warning in context.client.put_standalone_service(&service).await?.warnings {
        terminal::err(format!("Warning: {warning}"));
    }
    terminal::line(format!("Applied service {:?}", service.name));
    Ok(SUCCESS)
}

pub(super) fn describe(service: &StandaloneService) -> String {
    let mut pairs = Pairs::new();
    pairs.add("Name", &service.name).add("Namespace", &service.namespace);
    match &service.select {
        Some(selector) => pairs.add("Selects", selector),
        None => pairs.add("External", &service.external),
    };
    if service.headless {
        pairs.add("Headless", "true");
    }
    for port in &service.ports {
        pairs.add("Port", port);
    }
    pairs.render()
}

#[cfg(test)]
mod tests {
    use orch_hcl::Source;

    use super::*;

    fn read(text: &str) -> anyhow::Result<StandaloneService> {
        spec_file::decode_hcl(Source::new("web.hcl", text), decode)
    }

    #[test]
    fn a_file_has_a_selector_and_ports() {
        let file = "name = \"web\"\nselect {\n job = \"db\"\n index = 0\n meta { a = \"b\" }\n}\n\
                    port \"http\" {\n port = 80\n to = 8000\n node_port = 30080\n}\n";
        let text = describe(&read(file).unwrap());
        assert!(
            text.contains("meta.a=b, job=db, index=0") && text.contains("http: 80 to 8000, node port 30080"),
            "{text}"
        );
    }

    #[test]
    fn a_misspelt_key_and_a_number_that_is_no_port_are_errors() {
        for (block, problem) in [("select { jbo = \"a\" }", "jbo"), ("port \"a\" { node_port = 0 }", "from 1 to 65535")]
        {
            let error = read(&format!("name = \"web\"\n{block}\n")).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
