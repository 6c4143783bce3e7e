use orch_model::job::{ConsulConnect, ConsulProxy, ConsulSidecarService, ConsulUpstream, NetworkResource, Service};

use super::*;

/// A job with a service of its name, which has a sidecar if it has `upstreams`.
pub(super) fn service_job(name: &str, upstreams: Option<Vec<ConsulUpstream>>) -> Job {
    let connect = upstreams.map(|upstreams| {
        let proxy = Some(ConsulProxy { upstreams, ..ConsulProxy::default() });
        let sidecar_service = Some(ConsulSidecarService { proxy, ..ConsulSidecarService::default() });
        ConsulConnect { sidecar_service, ..ConsulConnect::default() }
    });
    let mut job = job(name, 1);
    job.task_groups[0].networks = vec![NetworkResource { mode: "bridge".into(), ..NetworkResource::default() }];
    job.task_groups[0].services =
        vec![Service { name: name.into(), port_label: "80".into(), connect, ..Service::default() }];
    job
}

#[test]
fn an_upstream_is_warned_of_if_a_job_of_its_namespace_offers_it_without_a_sidecar() {
    for (sidecar, namespace, is_warned) in [(None, "", true), (Some(Vec::new()), "", false), (None, "other", false)] {
        let mut cluster = Cluster::new(RULES);
        cluster.store(service_job("db", sidecar));
        let upstream = ConsulUpstream {
            destination_name: "DB".into(),
            destination_namespace: namespace.into(),
            local_bind_port: 5432,
            ..ConsulUpstream::default()
        };
        let warnings = cluster.warnings(service_job("web", Some(vec![upstream])));
        assert_eq!(warnings.contains("upstream \"db\" are not encrypted"), is_warned, "{warnings}");
    }
}
