//! The file of a standalone service, as for `orch service apply`.

use anyhow::anyhow;
use orch_api::service::{ServicePort, ServiceSelector, StandaloneService};
use orch_hcl::{BodyReader, Labels};

/// The result is not [canonical](StandaloneService::canonical) yet.
pub fn decode(body: &mut BodyReader<'_>) -> anyhow::Result<StandaloneService> {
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
