//! The files of standalone services, and their description in `service info`.

use std::path::PathBuf;

use anyhow::anyhow;
use orch_api::service::{ServicePort, ServiceSelector, StandaloneService};
use orch_hcl::{BodyReader, Labels};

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

fn decode(body: &mut BodyReader<'_>) -> anyhow::Result<StandaloneService> {
    let mut ports = Vec::new();
    for block in body.blocks_with("port", Labels::Exactly(&["name"])) {
        let mut inside = block.reader();
        ports.push(ServicePort {
            name: block.label(0).to_owned(),
            port: port_number(&mut inside, "port")?,
            to: port_number(&mut inside, "to")?,
            node_port: port_number(&mut inside, "node_port")?,
        });
        inside.finish();
    }
    Ok(StandaloneService {
        name: body.require_string("name").unwrap_or_default(),
        namespace: body.opt_string("namespace").unwrap_or_default(),
        select: body.at_most_one("select").map(|block| decode_selector(block.reader())).transpose()?,
        external: body.opt_string("external").unwrap_or_default(),
        ports,
        headless: body.opt_bool("headless").unwrap_or_default(),
        tags: body.opt_string_list("tags").unwrap_or_default(),
        ..StandaloneService::default()
    })
}

/// 0 if the key is missing.
fn port_number(body: &mut BodyReader<'_>, key: &str) -> anyhow::Result<u16> {
    let Some(number) = body.opt_i64(key) else { return Ok(0) };
    let port = u16::try_from(number).ok().filter(|port| *port > 0);
    port.ok_or_else(|| anyhow!("`{key}` is {number}, but must be from 1 to 65535"))
}

fn decode_selector(mut body: BodyReader<'_>) -> anyhow::Result<ServiceSelector> {
    let index = body.opt_i64("index").map(u32::try_from).transpose();
    let selector = ServiceSelector {
        meta: body.opt_string_map_or_block("meta").unwrap_or_default(),
        job: body.opt_string("job").unwrap_or_default(),
        group: body.opt_string("group").unwrap_or_default(),
        index: index.map_err(|_| anyhow!("`index` must be the number of an instance, from 0"))?,
    };
    body.finish();
    Ok(selector)
}

pub(super) fn describe(service: &StandaloneService) -> String {
    let mut pairs = Pairs::new();
    pairs.add("Name", &service.name).add("Namespace", &service.namespace);
    match &service.select {
        Some(selector) => pairs.add("Selects", describe_selector(selector)),
        None => pairs.add("External", &service.external),
    };
    if service.headless {
        pairs.add("Headless", "true");
    }
    for ServicePort { name, port, to, node_port } in &service.ports {
        let on_nodes = if *node_port > 0 { format!(", node port {node_port}") } else { String::new() };
        pairs.add("Port", format!("{name}: {port} to {to}{on_nodes}"));
    }
    pairs.render()
}

fn describe_selector(ServiceSelector { meta, job, group, index }: &ServiceSelector) -> String {
    let mut parts: Vec<_> = meta.iter().map(|(key, value)| format!("meta.{key}={value}")).collect();
    for (key, value) in [("job", job), ("group", group)] {
        if !value.is_empty() {
            parts.push(format!("{key}={value}"));
        }
    }
    parts.extend(index.map(|index| format!("index={index}")));
    parts.join(", ")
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
