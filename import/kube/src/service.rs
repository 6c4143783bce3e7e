//! A Service → a `service` block in each group that it selects.

use std::collections::BTreeMap;

use orch_import::quoted;
use orch_model::job::Service;
use orch_model::mesh::MAX_GROUP_SERVICES;

use crate::field::{Field, Site};
use crate::object::Object;
use crate::report::Report;
use crate::selector::Selector;
use crate::workload::{Workload, Workloads};

/// Of a Service, as the mesh maps them.
const MAX_PORTS: usize = 100;

/// A port, as other objects refer to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PortName {
    Number(u16),
    Name(String),
}

impl PortName {
    pub(crate) fn read(field: &Field<'_>) -> Option<Self> {
        if !field.is_text() {
            return field.port().map(Self::Number);
        }
        let text = field.text();
        Some(text.parse().map_or_else(|_| Self::Name(text.to_owned()), Self::Number)).filter(|_| !text.is_empty())
    }

    /// The number that it has in the pods of `workload`.
    pub(crate) fn in_pod(&self, workload: &Workload<'_>) -> Option<u16> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Name(name) => workload.named_ports.get(name.as_str()).copied(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct ServicePort {
    name: String,
    number: u16,
    pub(crate) target: PortName,
    /// What the ingress speaks to it, if that is not HTTP/1.
    pub(crate) scheme: Option<&'static str>,
}

/// What a route needs to know of a Service.
#[derive(Debug, Default)]
pub(crate) struct Backends {
    /// The positions of its workloads.
    pub(crate) workloads: Vec<usize>,
    ports: Vec<ServicePort>,
}

impl Backends {
    pub(crate) fn port(&self, wanted: &PortName) -> Option<&ServicePort> {
        self.ports.iter().find(|port| match wanted {
            PortName::Number(number) => port.number == *number,
            PortName::Name(name) => port.name == *name,
        })
    }
}

/// A port with the ports of the node that lead to it; 0 stands for a free one.
type Published<'a> = (ServicePort, Vec<u16>, Site<'a>);

pub(crate) fn apply<'a>(object: &'a Object, workloads: &mut Workloads<'a>, report: &'a Report) -> Backends {
    let spec = Field::spec_of(object, report);
    let written_type = spec.get("type");
    let kind = written_type.choice(&["ClusterIP", "NodePort", "LoadBalancer", "ExternalName"]);
    let written_selector = spec.get("selector");
    let selector = Selector::of_map(&written_selector);
    if kind == "ExternalName" || selector.0.is_empty() {
        spec.skip();
        let site = if kind == "ExternalName" { &written_type } else { &written_selector };
        site.refuse("a name in the mesh leads only to pods: call the other host by its own name");
        return Backends::default();
    }
    let written_ports = spec.get("ports");
    let ports: Vec<Published<'a>> = written_ports.list().iter().filter_map(|port| read_port(port, kind)).collect();
    if ports.len() > MAX_PORTS {
        written_ports.fail(format!("a Service can have {MAX_PORTS}"));
        return Backends::default();
    }
    if kind != "ClusterIP" {
        written_type.warn("its ports are open only on the nodes that run its pods: `orch alloc status` shows them");
    }
    let block = service_block(&spec, &object.id.name);
    let is_unchecked = spec.get("publishNotReadyAddresses").flag();
    let selected = workloads.pods.select(&selector, report);
    if selected.is_empty() {
        written_selector
            .warn(format!("no workload matches it, so the name {} does not resolve yet", quoted(&object.id.name)));
    }
    for position in &selected {
        let workload = &mut workloads.all[*position];
        if workload.group().services.len() >= MAX_GROUP_SERVICES - 1 {
            spec.fail(format!("{} has {MAX_GROUP_SERVICES} Services", workload.site.object.id));
            break;
        } else if !report.spend(1024 + 64 * ports.len()) {
            break;
        }
        let block = with_ports(block.clone(), &ports, workload);
        workload.group_mut().services.push(block);
        workload.unchecked_services.extend(is_unchecked.then_some(&*object.id.name));
        workload.related.insert(object.id.clone());
    }
    Backends { workloads: selected, ports: ports.into_iter().map(|(port, ..)| port).collect() }
}

fn read_port<'a>(port: &Field<'a>, service_type: &str) -> Option<Published<'a>> {
    let protocol = port.get("protocol");
    if protocol.choice(&["TCP", "UDP", "SCTP"]) == "SCTP" {
        protocol.refuse("the mesh carries TCP and UDP");
    }
    let name = port.get("name").text().to_owned();
    let target = PortName::read(&port.get("targetPort"));
    let node_port = port.get("nodePort").port();
    let scheme = match port.get("appProtocol").text() {
        "kubernetes.io/h2c" | "h2c" | "grpc" => Some("h2c"),
        "https" | "kubernetes.io/wss" => Some("https"),
        _ => None,
    };
    let Some(number) = port.get("port").port() else {
        port.fail("it needs a `port`");
        return None;
    };
    let on_node = match service_type {
        "NodePort" => vec![node_port.unwrap_or(0)],
        "LoadBalancer" => node_port.into_iter().chain([number]).collect(),
        _ => Vec::new(),
    };
    Some((
        ServicePort { name, number, target: target.unwrap_or(PortName::Number(number)), scheme },
        on_node,
        port.site(),
    ))
}

fn service_block(spec: &Field<'_>, name: &str) -> Service {
    let mut meta = BTreeMap::new();
    let address = spec.get("clusterIP");
    match address.text() {
        "" => {}
        "None" => drop(meta.insert("orch_headless".to_owned(), "true".to_owned())),
        _ => address.warn("the mesh chooses the address: call the Service by its name"),
    }
    if spec.get("internalTrafficPolicy").choice(&["Cluster", "Local"]) == "Local" {
        meta.insert("orch_local".to_owned(), "true".to_owned());
    }
    let affinity = spec.get("sessionAffinity");
    if affinity.choice(&["None", "ClientIP"]) == "ClientIP" {
        affinity.warn("each connection may get another pod");
    }
    // In Kubernetes, a pod that is not ready gets no calls, even if it is the last.
    Service { name: name.to_owned(), tags: vec!["orch.fallback=false".to_owned()], meta, ..Service::default() }
}

fn with_ports(mut block: Service, ports: &[Published<'_>], workload: &mut Workload<'_>) -> Service {
    let mut targets = BTreeMap::new();
    for (port, on_node, site) in ports {
        let Some(target) = port.target.in_pod(workload) else {
            site.warn(format!("the pods of {} have no port of that name", workload.site.object.id));
            continue;
        };
        if targets.insert(port.number, target).is_some_and(|other| other != target) {
            site.refuse("a port has the same target for TCP and UDP");
        }
        if !workload.is_in_mesh() && (port.number != target || !on_node.is_empty()) {
            site.warn("a pod with `hostNetwork` answers only at its own ports");
        } else {
            on_node.iter().for_each(|number| drop(workload.publish(*number, target, "0.0.0.0", site)));
        }
    }
    if !workload.is_in_mesh() {
        block.meta.clear();
        return block;
    }
    // The addresses of a headless Service are those of its pods, with their own ports.
    targets.retain(|number, target| number != target && !block.meta.contains_key("orch_headless"));
    let pairs: Vec<String> = targets.iter().map(|(number, target)| format!("{number}:{target}")).collect();
    block.meta.extend((!pairs.is_empty()).then(|| ("orch_ports".to_owned(), pairs.join(","))));
    block
}
