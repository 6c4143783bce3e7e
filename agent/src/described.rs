//! The configuration as `/v1/agent/self` shows it, under Nomad's names.

use orch_config::Agent;
use serde_json::{Value, json};

use crate::VERSION;

/// The settings that programs read, with their defaults. `Settings` has all that were written.
pub(crate) fn configuration(config: &Agent) -> Value {
    let mut shown = json!({
        "Name": config.name,
        "NodeName": config.name,
        "Region": config.region,
        "Datacenter": config.datacenter,
        "DataDir": config.data_dir,
        "Files": config.files,
        "LogLevel": config.logging.level.as_str().to_uppercase(),
        "DevMode": config.dev,
        "EnableDebug": config.http.debug,
        "ACL": { "Enabled": config.http.acl.mode == orch_http::AccessMode::Secured },
        "TLSConfig": { "EnableHTTP": config.http.https.as_ref().is_some_and(|https| https.is_required) },
        "BindAddr": config.http.listen.first().map(|address| address.ip().to_string()),
        "Addresses": { "HTTP": config.http.listen.first().map(|address| address.ip().to_string()) },
        "Ports": { "HTTP": config.http.listen.first().map(|address| address.port()) },
        "Server": { "Enabled": config.server.is_some() },
        "Client": { "Enabled": config.client.is_some() },
        "Version": { "Version": VERSION },
        "Settings": config.shown,
    });
    if let Some(client) = &config.client {
        shown["AdvertiseAddrs"]["HTTP"] = json!(client.http_addr);
        shown["Client"] = json!({
            "Enabled": true,
            "NodeClass": client.node_class,
            "NodePool": client.node_pool,
            "Servers": client.servers,
            "StateDir": client.state_dir,
            "AllocDir": client.alloc_dir,
        });
    }
    if let Some(server) = &config.server {
        shown["AdvertiseAddrs"] = json!({ "HTTP": server.http_advertise, "RPC": server.rpc_advertise });
        shown["Addresses"]["RPC"] = server.rpc_bind.ip().to_string().into();
        shown["Ports"]["RPC"] = server.rpc_bind.port().into();
        shown["Server"]["BootstrapExpect"] = server.bootstrap_expect.into();
    }
    shown
}
