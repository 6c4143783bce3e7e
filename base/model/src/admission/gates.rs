//! The table of features that jobs can ask for and that are not implemented yet.
//!
//! A job is refused if it would not work correctly without the feature, otherwise its submitter gets a warning. The
//! commit that implements a feature deletes its row.

use super::report::{FieldPath, Report, Step};
use super::template_calls::{self, CONSUL_FUNCTIONS};
use super::{AdmissionContext, FieldError};
use crate::Nanos;
use crate::job::{Consul, ConsulUpstream, Job, Service, ServiceProvider, Task, TaskGroup};

/// What happens to a job that uses an unimplemented feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The job is refused, because it would not work correctly.
    Refused,
    /// The job is accepted with a warning and runs without the feature.
    Warned,
}

/// A row of the table.
#[derive(Debug, Clone, Copy)]
pub struct UnimplementedFeature {
    /// The block, attribute or template function that requests it.
    pub block: &'static str,
    /// What happens to a job that uses it.
    pub effect: Effect,
    /// The reason, as a sentence that begins with the name of the block.
    pub sentence: &'static str,
    uses: fn(&Job) -> Vec<FieldPath>,
}

/// The earlier name, which programs can reach through `orch_api::model`.
#[deprecated = "renamed to `UnimplementedFeature`"]
#[doc(hidden)]
pub type Gate = UnimplementedFeature;

/// All unimplemented features.
pub fn remaining() -> &'static [UnimplementedFeature] {
    FEATURES
}

/// Reports the unimplemented features that a canonical job uses.
pub(super) fn check(job: &Job, ctx: &AdmissionContext<'_>, report: &mut Report) {
    for feature in FEATURES {
        let uses = (feature.uses)(job);
        let Some(first) = uses.first() else { continue };
        match feature.effect {
            Effect::Refused => {
                let message = format!("`{}` {}", feature.block, feature.sentence);
                for error in uses.into_iter().map(|path| FieldError { path, message: message.clone() }) {
                    if ctx.servers_decide { report.doubt(error) } else { report.refuse(error) }
                }
            }
            Effect::Warned => {
                let more = if uses.len() > 1 { format!(" (and {} more)", uses.len() - 1) } else { String::new() };
                report.warnings.push(format!("{first}{more}: `{}` {}", feature.block, feature.sentence));
            }
        }
    }
}

const fn refused(
    block: &'static str,
    sentence: &'static str,
    uses: fn(&Job) -> Vec<FieldPath>,
) -> UnimplementedFeature {
    UnimplementedFeature { block, effect: Effect::Refused, sentence, uses }
}

const fn warned(block: &'static str, sentence: &'static str, uses: fn(&Job) -> Vec<FieldPath>) -> UnimplementedFeature {
    UnimplementedFeature { block, effect: Effect::Warned, sentence, uses }
}

#[rustfmt::skip]
const FEATURES: &[UnimplementedFeature] = &[
    refused("native", "needs Consul's mesh, which is not supported: use `sidecar_service` with `upstreams`", |job| {
        in_connect(job, |service| service.connect.as_ref().is_some_and(|connect| connect.native))
    }),
    refused("gateway", "needs Consul's mesh, which is not supported: use a client with `ingress`, and tags for its routes", |job| {
        in_connect(job, |service| service.connect.as_ref().is_some_and(|connect| connect.gateway.is_some()))
    }),
    refused("upstreams", "with a peer, partition, prepared query or Unix socket are not supported: use `destination_name` and `local_bind_port`", |job| {
        in_connect(job, |service| service.upstreams().iter().any(|upstream| !is_plain(upstream)))
    }),
    refused("secret", "is not supported yet with this provider: \"nomad\" reads variables, \"vault\" reads from Vault", |job| {
        in_tasks(job, |task, out| {
            let others = task.secrets.iter().filter(|secret| !["nomad", "vault"].contains(&secret.provider.as_str()));
            out.extend(others.map(|secret| vec![Step::block("secret", &secret.name)]));
        })
    }),
    refused("numa", "is not supported: the task's cores and memory could be on different NUMA nodes", |job| in_tasks(job, |task, out| {
        let numa = task.resources.as_ref().and_then(|resources| resources.numa.as_ref());
        if numa.is_some_and(|numa| numa.affinity != "none") {
            out.push(vec![block("resources"), block("numa")]);
        }
    })),
    refused("Consul", "functions for its mesh and its agents are not supported: use `service` or `nodes`", |job| {
        in_templates(job, |function| CONSUL_FUNCTIONS.contains(&function))
    }),

    warned("stagger", "has no effect: an update continues as soon as the new allocations are healthy", |job| {
        let usual = [None, Some(Nanos::ZERO), Some(Nanos::from_secs(30))];
        in_groups(job, |group, out| {
            if group.update.as_ref().is_some_and(|update| !usual.contains(&update.stagger)) {
                out.push(vec![block("update"), Step::Attr("stagger")]);
            }
        })
    }),
    warned("consul", "cannot choose a cluster, namespace or partition: those of the node's Consul agent are used", |job| {
        let chooses = |consul: &Option<Consul>| {
            consul.iter().any(|block| ![&block.cluster, &block.namespace, &block.partition].into_iter().all(|name| is_default(name)))
        };
        let mut found = in_groups(job, |group, out| if chooses(&group.consul) { out.push(vec![block("consul")]) });
        found.extend(in_tasks(job, |task, out| if chooses(&task.consul) { out.push(vec![block("consul")]) }));
        found
    }),
    warned("cluster", "of a service has no effect: the node's Consul agent is used", |job| {
        in_services(job, |service, out| attributes(out, &[], &[("cluster", !is_default(&service.cluster))]))
    }),
    warned("connect", "has options for Envoy, which have no effect: no sidecar proxy is started", |job| {
        in_services(job, envoy_options)
    }),
    warned("kind", "has no effect: it marks the proxies and gateways of Consul's mesh", |job| {
        let mut found = in_tasks(job, |task, out| attributes(out, &[], &[("kind", !task.kind.is_empty())]));
        found.extend(in_services(job, |service, out| attributes(out, &[], &[("kind", !service.kind.is_empty())])));
        found
    }),
    warned("identity", "of a service is only used to log in to Consul: its token is not given to tasks", |job| {
        in_services(job, |service, out| {
            let Some(identity) = &service.identity else { return };
            let reacts = !["", "noop"].contains(&identity.change_mode.as_str());
            let is_unused = service.provider() == Some(ServiceProvider::Nomad);
            out.extend(is_unused.then(|| vec![block("identity")]));
            let has_file = identity.file || !identity.filepath.is_empty();
            attributes(out, &[block("identity")], &[("env", identity.env), ("file", has_file), ("change_mode", reacts)]);
        })
    }),
    warned("service_name", "has no effect: write an `identity` block in the service", |job| in_tasks(job, |task, out| {
        for identity in task.identity.iter().chain(&task.identities) {
            let path = [Step::block("identity", &identity.name)];
            attributes(out, &path, &[("service_name", !identity.service_name.is_empty())]);
        }
    })),
    warned("network", "cannot choose an address with `device`, `cidr` or `ip`: set `host_network` in a port", |job| {
        in_groups(job, |group, out| {
            for network in &group.networks {
                let keys = [("device", &network.device), ("cidr", &network.cidr), ("ip", &network.ip)];
                attributes(out, &[block("network")], &keys.map(|(key, value)| (key, !value.is_empty())));
            }
        })
    }),
    warned("selinux_label", "has no effect: label the directory of the volume on the node", |job| in_tasks(job, |task, out| {
        for (i, mount) in task.volume_mounts.iter().enumerate() {
            let path = [nth_or_only("volume_mount", i, task.volume_mounts.len())];
            attributes(out, &path, &[("selinux_label", !mount.selinux_label.is_empty())]);
        }
    })),
];

/// Pushes the path of each of the `keys` of the block at `path` that is set.
fn attributes(out: &mut Vec<Vec<Step>>, path: &[Step], keys: &[(&'static str, bool)]) {
    out.extend(keys.iter().filter(|(_, is_set)| *is_set).map(|(key, _)| below(path, vec![Step::Attr(key)]).0));
}

/// Pushes the path of each option of a service that only a sidecar proxy would read.
fn envoy_options(service: &Service, out: &mut Vec<Vec<Step>>) {
    let Some(connect) = &service.connect else { return };
    out.extend(connect.sidecar_task.iter().map(|_| vec![block("connect"), block("sidecar_task")]));
    let Some(sidecar) = &connect.sidecar_service else { return };
    let mut path = vec![block("connect"), block("sidecar_service")];
    let keys = [
        ("port", !sidecar.port.is_empty()),
        ("tags", !sidecar.tags.is_empty()),
        ("meta", !sidecar.meta.is_empty()),
        ("disable_default_tcp_check", sidecar.disable_default_tcp_check),
    ];
    attributes(out, &path, &keys);
    let Some(proxy) = &sidecar.proxy else { return };
    path.push(block("proxy"));
    attributes(out, &path, &[("config", proxy.config.keys().any(|key| key != "protocol"))]);
    if let Some(transparent) = &proxy.transparent_proxy {
        let keys = [
            ("uid", !transparent.uid.is_empty()),
            ("outbound_port", transparent.outbound_port != 0),
            ("exclude_outbound_ports", !transparent.exclude_outbound_ports.is_empty()),
            ("exclude_outbound_cidrs", !transparent.exclude_outbound_cidrs.is_empty()),
            ("exclude_uids", !transparent.exclude_uids.is_empty()),
            ("no_dns", transparent.no_dns),
        ];
        attributes(out, &below(&path, vec![block("transparent_proxy")]).0, &keys);
    }
    for (i, upstream) in proxy.upstreams.iter().enumerate() {
        let keys = [
            ("config", !upstream.config.is_empty()),
            ("local_bind_socket_mode", !upstream.local_bind_socket_mode.is_empty()),
            ("mesh_gateway", !upstream.mesh_gateway.mode.is_empty()),
        ];
        attributes(out, &below(&path, vec![nth_or_only("upstreams", i, proxy.upstreams.len())]).0, &keys);
    }
}

fn is_default(name: &str) -> bool {
    ["", "default"].contains(&name)
}

/// Whether an upstream leads from a local port to a service of this cluster.
fn is_plain(upstream: &ConsulUpstream) -> bool {
    upstream.destination_peer.is_empty()
        && is_default(&upstream.destination_partition)
        && ["", "service"].contains(&upstream.destination_type.as_str())
        && upstream.local_bind_socket_path.is_empty()
}

/// The `connect` block of every matching service.
fn in_connect(job: &Job, matches: fn(&Service) -> bool) -> Vec<FieldPath> {
    in_services(job, |service, out| out.extend(matches(service).then(|| vec![block("connect")])))
}

fn block(name: &'static str) -> Step {
    Step::Block(name, String::new())
}

fn nth_or_only(name: &'static str, index: usize, len: usize) -> Step {
    if len == 1 { block(name) } else { Step::Nth(name, index) }
}

/// Calls `find` for every group; it pushes the path of each use, relative to the group.
fn in_groups(job: &Job, find: impl Fn(&TaskGroup, &mut Vec<Vec<Step>>)) -> Vec<FieldPath> {
    let mut found = Vec::new();
    for group in &job.task_groups {
        let mut tails = Vec::new();
        find(group, &mut tails);
        found.extend(tails.into_iter().map(|tail| below(&[Step::block("group", &group.name)], tail)));
    }
    found
}

/// Calls `find` for every task; it pushes the path of each use, relative to the task.
fn in_tasks(job: &Job, find: impl Fn(&Task, &mut Vec<Vec<Step>>)) -> Vec<FieldPath> {
    in_groups(job, |group, out| {
        for task in &group.tasks {
            let mut tails = Vec::new();
            find(task, &mut tails);
            out.extend(tails.into_iter().map(|tail| below(&[Step::block("task", &task.name)], tail).0));
        }
    })
}

/// The `data` of every template that calls a matching function.
fn in_templates(job: &Job, matches: fn(&str) -> bool) -> Vec<FieldPath> {
    in_tasks(job, |task, out| {
        let templates = task.templates.iter().enumerate();
        let found = templates.filter(|(_, template)| template_calls::called_functions(template).any(matches));
        out.extend(found.map(|(i, _)| vec![nth_or_only("template", i, task.templates.len()), Step::Attr("data")]));
    })
}

/// Calls `find` for every service; it pushes the path of each use, relative to the service.
fn in_services(job: &Job, find: impl Fn(&Service, &mut Vec<Vec<Step>>)) -> Vec<FieldPath> {
    let in_list = |services: &[Service], out: &mut Vec<Vec<Step>>| {
        for (i, service) in services.iter().enumerate() {
            let mut tails = Vec::new();
            find(service, &mut tails);
            let step = nth_or_only("service", i, services.len());
            out.extend(tails.into_iter().map(|tail| below(std::slice::from_ref(&step), tail).0));
        }
    };
    let mut found = in_groups(job, |group, out| in_list(&group.services, out));
    found.extend(in_tasks(job, |task, out| in_list(&task.services, out)));
    found
}

fn below(steps: &[Step], tail: Vec<Step>) -> FieldPath {
    FieldPath(steps.iter().cloned().chain(tail).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::Template;

    #[test]
    #[expect(clippy::print_stdout, reason = "run with --no-capture, it lists the unimplemented features")]
    fn each_unimplemented_feature_has_one_row() {
        for feature in remaining() {
            println!("{:?}: {} {}", feature.effect, feature.block, feature.sentence);
        }
        let mut names: Vec<_> = remaining().iter().map(|feature| feature.block).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), remaining().len());
    }

    #[test]
    fn templates_with_unsupported_functions_are_refused() {
        let errors = |texts: &[&str]| {
            let templates = texts.iter().map(|text| Template { embedded_tmpl: (*text).into(), ..Template::default() });
            let task = Task { name: "t".into(), templates: templates.collect(), ..Task::default() };
            let group = TaskGroup { name: "g".into(), tasks: vec![task], ..TaskGroup::default() };
            let mut report = Report::default();
            let job = Job { r#type: "batch".into(), task_groups: vec![group].into(), ..Job::default() };
            check(&job, &AdmissionContext::new(&[]), &mut report);
            report.errors.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert!(
            errors(&["{{ range nomadServices }}{{ end }}{{ range service \"redis\" }}{{ .Address }}{{ end }}"])
                .is_empty()
        );
        let second = errors(&["nodes {{ key \"nodes\" }}", "{{(connect \"db\")}}"]);
        assert!(
            second.len() == 1 && second[0].contains("template[1].data: `Consul` functions for its mesh"),
            "{second:?}"
        );
    }
}
