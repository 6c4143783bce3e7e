//! The names and IDs of a tenant.

use std::collections::BTreeMap;

use orch_acl::{Capability as _, NamespaceCapability};
use orch_model::testing;
use uuid::Uuid;

#[derive(Clone)]
pub struct Tenant {
    /// Part of all its data, and of all names that it shares with no other tenant.
    pub mark: &'static str,
    /// Names and IDs by kind. Intruders know them.
    pub names: BTreeMap<String, String>,
    pub token: String,
}

impl Tenant {
    pub fn new(mark: &'static str) -> Self {
        let named = "namespace acl_policy role variable volume csi_volume external_volume snapshot service failed_job \
                     parent_job periodic_job source app notifier standalone_service";
        let named = named.split(' ').map(|kind| (kind, format!("{mark}-{}", kind.replace('_', "-"))));
        let ids = ["alloc", "deployment", "trash"].map(|kind| (kind, Uuid::new_v4().to_string()));
        let others = [
            // The same for all tenants, to show a look-up that forgets the namespace.
            ("job", "web".to_owned()),
            ("job_variable", "nomad/jobs/web".to_owned()),
            ("tag", format!("web/versions/{mark}-tag")),
            ("prefix", mark[..4].to_owned()),
            ("node", testing::node(1).build().id.to_string()),
            ("node_pool", "default".to_owned()),
            ("plugin", "disks".to_owned()),
            ("wildcard", "*".to_owned()),
        ];
        let names = named.chain(ids).chain(others).map(|(kind, name)| (kind.to_owned(), name)).collect();
        Self { mark, names, token: String::new() }
    }

    /// Replaces each `<kind>`. `<secret>` stands for data that intruders do not know.
    pub fn fill(&self, template: &str) -> String {
        let text = template.replace("<secret>", &format!("{}-secret", self.mark));
        self.names.iter().fold(text, |text, (kind, name)| text.replace(&format!("<{kind}>"), name))
    }

    /// The random IDs of its records, and the secret of its token.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        let own = self.names.iter().filter(|(kind, _)| *kind != "node").map(|(_, name)| name);
        own.chain([&self.token]).filter(|name| name.parse::<Uuid>().is_ok())
    }

    /// Its policy: all capabilities in its namespace, and reading what tenants share.
    pub fn rules(&self) -> String {
        let all = NamespaceCapability::ALL.iter().filter(|capability| **capability != NamespaceCapability::Deny);
        let capabilities: Vec<_> = all.map(|capability| capability.name()).collect();
        self.fill(&format!(
            r#"namespace "<namespace>" {{
                 capabilities = {capabilities:?}
                 variables {{
                   path "*" {{ capabilities = ["list", "read", "write", "destroy"] }}
                 }}
               }}
               host_volume "*" {{ policy = "write" }}
               node {{ policy = "read" }}
               node_pool "*" {{ policy = "read" }}
               plugin {{ policy = "read" }}"#
        ))
    }
}
