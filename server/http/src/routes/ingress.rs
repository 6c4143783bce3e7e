//! Certificates for nodes that bring requests from outside to services.

use orch_api::ingress::{CERTIFICATES, Certificate, ChallengeAnswer, IngressSecrets, NAMESPACE_CERTIFICATES, ORDERS};
use orch_model::variable::Variable;
use orch_model::{Namespace, StateIndex};
use tokio::time::Instant;

use super::workload::permitted_node;
use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, ControlPlane, Scope, Table, View};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, to_keyring};
use crate::route::{Access, Route, number, text};
use crate::routes::variables::opened_items;

pub(crate) fn routes_for_clients() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/internal/ingress",
            Access::NodeSecret,
            "The certificates for services, once they differ from those that the node has",
            secrets,
        )
        .params(&[text("node_id", "The node that asks"), number("version", "The version that it has; 0 for none")])
        .answers::<IngressSecrets>(),
    ]
}

async fn secrets(call: Call) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let control = call.agent.control()?;
    let known = call.params.number("version")?.unwrap_or(0);
    let deadline = Instant::now() + call.read()?.wait;
    let mut view = control.view(Consistency::Linearizable).await?;
    loop {
        let node = permitted_node(&call, &view)?;
        let pools = control.ingress_pools();
        if !pools.is_empty() && !pools.iter().any(|pool| *pool == node.described.node_pool) {
            return Err(Error::new(
                Kind::Forbidden,
                "Permission denied: the servers' ingress_pools do not list this node's pool",
            ));
        }
        let version = version(&view);
        if version != known || Instant::now() >= deadline {
            return call.answer(&IngressSecrets { version, ..read(&**control, &view) });
        }
        let scopes = [Scope::Table(Table::Variables)];
        let newest = view.newest(&scopes);
        drop(view);
        control.wait(&scopes, newest, deadline).await;
        view = control.view(Consistency::Stale).await?;
    }
}

fn variables<'a>(view: &'a View, below: &'a str) -> Vec<&'a Variable> {
    view.variables_below(&Namespace::new(Namespace::DEFAULT), below).map(|variable| &**variable).collect()
}

/// Changes with each variable, also if one is deleted. Never 0.
fn version(view: &View) -> u64 {
    let mix = |hash: u64, index: StateIndex| hash.wrapping_mul(0x0000_0100_0000_01b3).wrapping_add(index.0);
    let all =
        [variables(view, CERTIFICATES), variables(view, NAMESPACE_CERTIFICATES), variables(view, ORDERS)].concat();
    all.into_iter().fold(1, |hash, variable| mix(hash, variable.items_index)).max(1)
}

fn read(control: &dyn ControlPlane, view: &View) -> IngressSecrets {
    let mut found = IngressSecrets::default();
    let open = |variable: &Variable| {
        let opened = opened_items(control, &variable.namespace, &variable.path, &variable.items);
        opened.inspect_err(|error| tracing::warn!(path = variable.path, %error, "cannot read a certificate")).ok()
    };
    let certificate = |variable: &Variable| {
        let mut items = open(variable)?;
        Some(Certificate { certificate: items.remove("certificate")?, key: items.remove("key")? })
    };
    found.certificates.extend(variables(view, CERTIFICATES).into_iter().filter_map(certificate));
    for variable in variables(view, NAMESPACE_CERTIFICATES) {
        let below = variable.path.strip_prefix(NAMESPACE_CERTIFICATES).and_then(|below| below.split_once('/'));
        if let Some(((namespace, _), certificate)) = below.zip(certificate(variable)) {
            found.namespace_certificates.entry(namespace.to_owned()).or_default().push(certificate);
        }
    }
    for items in variables(view, ORDERS).into_iter().filter_map(open) {
        let answers = items.get("challenges").and_then(|answers| serde_json::from_str(answers).ok());
        for ChallengeAnswer { host, token, answer, certificate } in answers.unwrap_or_else(Vec::new) {
            match certificate {
                Some(certificate) => drop(found.tls_challenges.insert(host, certificate)),
                None => drop(found.http_challenges.insert(token, answer)),
            }
        }
    }
    found
}
