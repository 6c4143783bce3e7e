//! NetworkPolicies → intentions.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::mesh::{Intention, IntentionAction, MeshName};

use crate::field::{Field, Site};
use crate::object::{Object, is_label};
use crate::report::Report;
use crate::selector::{Requirement, Selector};
use crate::service::PortName;
use crate::workload::{Workload, Workloads};

/// The description of the intentions, by which `apply` knows its own.
pub const POLICY_NOTE: &str = "From a NetworkPolicy";

/// Of one intention.
const MAX_PORTS: usize = 32;
/// A range becomes a list.
const MAX_RANGE: u16 = 256;
/// Of a namespace.
const MAX_INTENTIONS: usize = 10_000;

/// The callers of a workload, each with its ports; `None` stands for all.
type Admitted = BTreeMap<MeshName, Option<BTreeSet<u16>>>;

struct Rule {
    sources: Vec<MeshName>,
    /// `None` for all.
    ports: Option<Vec<PortName>>,
}

fn everyone() -> MeshName {
    MeshName::new(MeshName::ANY, MeshName::ANY)
}

pub(crate) fn apply<'a>(
    policies: impl Iterator<Item = &'a Object>,
    workloads: &mut Workloads<'a>,
    namespace: &str,
    report: &'a Report,
) {
    // Policies add up. The site is that of the first one that isolates the workload.
    let mut isolated: BTreeMap<usize, (Site<'a>, Admitted)> = BTreeMap::new();
    for object in policies {
        let spec = Field::spec_of(object, report);
        let selected = workloads.pods.select(&Selector::read(spec.get("podSelector")), report);
        let written_types = spec.get("policyTypes").list();
        let types: Vec<_> = written_types.iter().map(|kind| kind.choice(&["Ingress", "Egress"])).collect();
        let egress = spec.get("egress");
        let is_open = egress.list().iter().filter(|rule| allows_all(rule)).count() > 0;
        if (types.contains(&"Egress") || types.is_empty() && egress.is_set()) && !is_open {
            egress.refuse("intentions decide at the callee, so they cannot limit where a pod connects to");
        }
        let rules: Vec<Rule> =
            spec.get("ingress").list().iter().map(|rule| read_rule(rule, workloads, namespace)).collect();
        if !types.is_empty() && !types.contains(&"Ingress") {
            continue;
        }
        if selected.is_empty() {
            spec.warn("no workload matches its `podSelector`, so it closes nothing yet");
        }
        // As in Kubernetes, policies do not apply to pods with `hostNetwork`.
        for position in selected {
            let workload = &mut workloads.all[position];
            let work =
                rules.iter().map(|rule| 64 * (1 + rule.sources.len()) * (1 + rule.ports.as_ref().map_or(0, Vec::len)));
            if workload.is_in_mesh() && report.spend(work.sum()) {
                workload.related.insert(object.id.clone());
                let (_, admitted) = isolated.entry(position).or_insert_with(|| (spec.site(), Admitted::new()));
                rules.iter().for_each(|rule| admit(rule, workload, admitted));
            }
        }
    }
    let mut count = 0;
    for (position, (site, admitted)) in isolated {
        let workload = &mut workloads.all[position];
        check_ways_in(&admitted, workload, &site);
        workload.intentions = intentions(&admitted, &MeshName::new(namespace, &format!("job:{}", workload.job.name)));
        count += workload.intentions.len();
    }
    if count > MAX_INTENTIONS {
        report.fail(format!("the policies need {count} intentions, and a namespace can have {MAX_INTENTIONS}"));
    }
}

/// Whether a rule of `egress` names neither peers nor ports. Nothing else of it is read.
fn allows_all(rule: &Field<'_>) -> bool {
    let parts = ["to", "ports"].map(|name| rule.get(name));
    parts.iter().for_each(Field::skip);
    !parts.iter().any(Field::is_set)
}

fn read_rule<'a>(rule: &Field<'a>, workloads: &Workloads<'a>, namespace: &str) -> Rule {
    let peers = rule.get("from").list();
    let mut sources: Vec<MeshName> = peers.iter().flat_map(|peer| sources(peer, workloads, namespace)).collect();
    sources.extend(peers.is_empty().then(everyone));
    let written = rule.get("ports").list();
    let mut ports = Some(Vec::new()).filter(|_| !written.is_empty());
    for port in &written {
        let protocol = port.get("protocol");
        if protocol.choice(&["TCP", "UDP", "SCTP"]) != "TCP" {
            protocol.warn("an intention opens its ports for TCP and UDP");
        }
        let last = port.get("endPort");
        let named = match (PortName::read(&port.get("port")), last.port()) {
            (Some(PortName::Number(first)), Some(last)) if last.saturating_sub(first) < MAX_RANGE => {
                (first..=last).map(PortName::Number).collect()
            }
            (Some(first), None) => vec![first],
            (None, None) if protocol.text() != "UDP" && protocol.text() != "SCTP" => {
                ports = None;
                continue;
            }
            _ => {
                port.refuse(format!("an intention has all ports, or lists them: a range can have {MAX_RANGE}"));
                continue;
            }
        };
        ports.iter_mut().filter(|_| port.report.spend(32 * named.len())).for_each(|ports| ports.extend(named.clone()));
    }
    Rule { sources, ports }
}

/// A peer that is refused admits nobody.
fn sources<'a>(peer: &Field<'a>, workloads: &Workloads<'a>, own: &str) -> Vec<MeshName> {
    let block = peer.get("ipBlock");
    block.refuse_if_set("intentions name jobs, not addresses");
    let pods = Selector::read(peer.get("podSelector"));
    let written = peer.get("namespaceSelector");
    let site = written.site();
    let is_given = written.exists();
    let names = match &Selector::read(written).0[..] {
        _ if block.is_set() => return Vec::new(),
        _ if !is_given => vec![own],
        [] if pods.0.is_empty() => return vec![everyone()],
        [Requirement { key: "kubernetes.io/metadata.name", operator: "In", values }]
            if values.iter().all(|name| is_label(name)) =>
        {
            values.clone()
        }
        _ => {
            site.refuse("namespaces have no labels here: choose them by `kubernetes.io/metadata.name`");
            return Vec::new();
        }
    };
    let mut sources = Vec::new();
    for name in names {
        if pods.0.is_empty() {
            sources.push(MeshName::new(name, MeshName::ANY));
        } else if name == own {
            let selected = workloads.pods.select(&pods, peer.report);
            let jobs =
                selected.iter().filter(|_| peer.report.spend(256)).map(|position| &workloads.all[*position].job.name);
            sources.extend(jobs.map(|job| MeshName::new(own, &format!("job:{job}"))));
        } else {
            site.refuse("another namespace can be chosen only whole");
        }
    }
    sources
}

fn admit(rule: &Rule, workload: &Workload<'_>, admitted: &mut Admitted) {
    for source in &rule.sources {
        let open = admitted.entry(source.clone()).or_insert_with(|| Some(BTreeSet::new()));
        match (open.as_mut(), &rule.ports) {
            (Some(open), Some(ports)) => open.extend(ports.iter().filter_map(|port| port.in_pod(workload))),
            _ => *open = None,
        }
    }
}

/// Intentions do not apply to published ports, and the ingress is in no namespace.
fn check_ways_in(admitted: &Admitted, workload: &Workload<'_>, site: &Site<'_>) {
    let id = &workload.site.object.id;
    let open_to_all = admitted.get(&everyone());
    let is_open = |port: i64| {
        open_to_all
            .is_some_and(|ports| ports.as_ref().is_none_or(|ports| ports.iter().any(|open| i64::from(*open) == port)))
    };
    if let Some(port) = workload.group().networks[0].ports().find(|port| !is_open(port.to)) {
        site.refuse(format!("port {} of {id} is open on its node, where intentions do not apply", port.to));
    }
    if workload.is_routed && open_to_all.is_none() {
        let job = &workload.job.name;
        let flag = if workload.job.namespace.is_empty() {
            String::new()
        } else {
            format!(" -namespace {}", workload.job.namespace)
        };
        site.warn(format!(
            "it closes {id} to the ingress; to open it: orch intention create{flag} -allow @ingress job:{job}"
        ));
    }
}

fn intentions(admitted: &Admitted, destination: &MeshName) -> Vec<Intention> {
    let intention = |action: IntentionAction, source: &MeshName, ports: &[u16]| Intention {
        ports: ports.to_vec(),
        description: POLICY_NOTE.to_owned(),
        ..Intention::new(action, source.clone(), destination.clone())
    };
    let mut intentions = Vec::new();
    if admitted.get(&everyone()) != Some(&None) {
        intentions.push(intention(IntentionAction::Deny, &everyone(), &[]));
    }
    for (source, ports) in admitted {
        match ports.as_ref().map(|ports| Vec::from_iter(ports.iter().copied())) {
            Some(ports) => {
                intentions.extend(ports.chunks(MAX_PORTS).map(|ports| intention(IntentionAction::Allow, source, ports)))
            }
            None => intentions.push(intention(IntentionAction::Allow, source, &[])),
        }
    }
    intentions
}
