//! Builds the configuration of a Consul agent from the `consul` block.

use std::time::Duration;

use orch_consul::{ConsulSettings, TlsSettings};
use orch_model::identity::ConsulIdentities;
use orch_model::ids::Secret;
use orch_model::job::WorkloadIdentity;

use crate::host::Host;
use crate::merged::MergedSettings;

/// How an agent works with Consul.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsulConfig {
    pub settings: ConsulSettings,
    /// Whether the agent registers itself.
    pub auto_advertise: bool,
    pub checks_use_advertise: bool,
    pub tags: Vec<String>,
    pub server_service_name: String,
    pub client_service_name: String,
    pub server_http_check_name: String,
    pub server_rpc_check_name: String,
    pub client_http_check_name: String,
    pub server_auto_join: bool,
    pub client_auto_join: bool,
    pub service_auth_method: String,
    pub task_auth_method: String,
    pub identities: ConsulIdentities,
}

/// Whether there is a `consul` block that does not switch `key` off.
pub(crate) fn is_on(merged: &MergedSettings, key: &str) -> bool {
    merged.has_block("consul") && merged.bool(&format!("consul.{key}")).unwrap_or(true)
}

pub(crate) fn build(merged: &MergedSettings, host: &Host) -> Option<ConsulConfig> {
    let text = |key: &str, default: &str| merged.text(&format!("consul.{key}")).unwrap_or(default).to_owned();
    merged.has_block("consul").then(|| ConsulConfig {
        settings: settings(merged, host),
        auto_advertise: is_on(merged, "auto_advertise"),
        checks_use_advertise: merged.bool("consul.checks_use_advertise").unwrap_or(false),
        tags: merged.list("consul.tags"),
        server_service_name: text("server_service_name", "nomad"),
        client_service_name: text("client_service_name", "nomad-client"),
        server_http_check_name: text("server_http_check_name", "Nomad Server HTTP Check"),
        server_rpc_check_name: text("server_rpc_check_name", "Nomad Server RPC Check"),
        client_http_check_name: text("client_http_check_name", "Nomad Client HTTP Check"),
        server_auto_join: is_on(merged, "server_auto_join"),
        client_auto_join: is_on(merged, "client_auto_join"),
        service_auth_method: text("service_auth_method", "nomad-workloads"),
        task_auth_method: text("task_auth_method", "nomad-workloads"),
        identities: ConsulIdentities {
            service: identity(merged, "consul.service_identity"),
            task: identity(merged, "consul.task_identity"),
        },
    })
}

fn settings(merged: &MergedSettings, host: &Host) -> ConsulSettings {
    let variable = |name: &str| host.env.get(name).filter(|value| !value.is_empty()).cloned();
    let text = |key: &str, name: &str| merged.text(key).map(str::to_owned).or_else(|| variable(name));
    let address = text("consul.address", "CONSUL_HTTP_ADDR").unwrap_or_else(|| "127.0.0.1:8500".to_owned());
    let is_https =
        merged.bool("consul.ssl").unwrap_or_else(|| variable("CONSUL_HTTP_SSL").is_some_and(|value| value == "true"));
    let scheme = if is_https { "https" } else { "http" };
    ConsulSettings {
        address: if address.contains("://") { address } else { format!("{scheme}://{address}") },
        token: text("consul.token", "CONSUL_HTTP_TOKEN").map(Secret::new),
        auth: merged.text("consul.auth").map(|auth| Secret::new(auth.to_owned())),
        tls: TlsSettings {
            ca_file: text("consul.ca_file", "CONSUL_CACERT").map(Into::into),
            cert_file: text("consul.cert_file", "CONSUL_CLIENT_CERT").map(Into::into),
            key_file: text("consul.key_file", "CONSUL_CLIENT_KEY").map(Into::into),
            skip_verify: !is_on(merged, "verify_ssl"),
            ..TlsSettings::default()
        },
        timeout: merged.duration("consul.timeout").filter(|time| !time.is_zero()).unwrap_or(Duration::from_secs(5)),
    }
}

fn identity(merged: &MergedSettings, block: &str) -> Option<WorkloadIdentity> {
    let audience = Some(merged.list(&format!("{block}.aud"))).filter(|names| !names.is_empty());
    merged.has_block(block).then(|| WorkloadIdentity {
        audience: audience.unwrap_or_else(|| vec!["consul.io".to_owned()]),
        ttl: merged.duration(&format!("{block}.ttl")).unwrap_or(Duration::from_secs(3600)).into(),
        ..WorkloadIdentity::default()
    })
}

#[cfg(test)]
mod tests {
    use crate::tests::{ConfigFiles, SERVER};

    fn load(blocks: &str) -> crate::Agent {
        ConfigFiles::new().with("a.hcl", &format!("{SERVER}client {{ enabled = true }}\n{blocks}")).load().unwrap()
    }

    #[test]
    fn a_development_agent_is_prepared_for_consul_vault_and_upstreams_on_request() {
        use crate::DevExtra::{Connect, Consul, Vault};
        for (dev_extras, expected) in [(vec![], false), (vec![Connect, Consul, Vault], true)] {
            let sources = crate::Sources { dev: true, dev_extras, ..crate::Sources::default() };
            let agent = ConfigFiles::new().load_with(sources).unwrap();
            assert!(agent.http.listen.iter().all(|address| address.ip().is_loopback()));
            let client = agent.client.unwrap();
            let logs_in = agent
                .consul
                .is_some_and(|consul| consul.identities.service.is_some() && consul.identities.task.is_some());
            assert_eq!([client.network_address.is_none(), logs_in, !client.vaults.is_empty()], [expected; 3]);
        }
    }

    #[test]
    fn consul_is_used_only_with_a_block_and_keeps_its_dns_port_then() {
        for (blocks, uses_consul, dns_addresses) in
            [("", false, 1), ("consul {}\n", true, 0), ("consul {}\nports { dns = 8601 }\n", true, 1)]
        {
            let agent = load(blocks);
            assert_eq!(
                (agent.consul.is_some(), agent.client.unwrap().dns_addresses.len()),
                (uses_consul, dns_addresses)
            );
        }
    }

    #[test]
    fn the_token_is_used_and_not_shown() {
        let agent = load("consul {\n address = \"c:8501\"\n ssl = true\n token = \"s3cret\"\n task_identity {}\n}\n");
        assert!(!agent.shown.to_string().contains("s3cret"));
        let consul = agent.consul.unwrap();
        assert_eq!(consul.settings.address, "https://c:8501");
        assert_eq!(consul.settings.token.unwrap().reveal(), "s3cret");
        assert_eq!(
            (consul.identities.service, consul.identities.task.unwrap().audience),
            (None, vec!["consul.io".into()])
        );
    }

    #[test]
    fn each_key_for_tls_sets_its_own_field() {
        let block =
            "consul {\n ssl = true\n verify_ssl = false\n ca_file = \"a\"\n cert_file = \"b\"\n key_file = \"c\"\n}\n";
        let settings = load(block).consul.unwrap().settings;
        let [ca_file, cert_file, key_file] = ["a", "b", "c"].map(|path| Some(path.into()));
        let expected = super::TlsSettings { ca_file, cert_file, key_file, skip_verify: true, ..Default::default() };
        assert_eq!((settings.address.as_str(), settings.tls), ("https://127.0.0.1:8500", expected));
    }

    #[test]
    fn auth_and_timeout_reach_the_settings_of_requests() {
        let settings = load("consul {\n auth = \"ann:s3cret\"\n timeout = \"9s\"\n}\n").consul.unwrap().settings;
        assert_eq!((settings.auth.unwrap().reveal().as_str(), settings.timeout.as_secs()), ("ann:s3cret", 9));
    }
}
