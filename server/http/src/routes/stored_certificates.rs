//! The certificates that are kept in variables, such as those of the ingress.

use orch_acl::VariableCapability;
use orch_api::Time;
use orch_api::ingress::CertificateSummary;
use orch_model::Timestamp;
use orch_tls::CertificateInfo;

use super::variables::opened_items;
use crate::Response;
use crate::call::{Call, query};
use crate::control::Scope;
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::route::{Access, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/orch/certificate/{path*}",
            Access::Variable(VariableCapability::Read),
            "Read the names and dates of the first certificate in the item `certificate` of a variable",
            read,
        )
        .reads::<CertificateSummary>(),
    ]
}

async fn read(call: Call, path: String) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let namespace = call.params.namespace();
    let control = call.agent.control()?;
    query::object(&call, &[Scope::Variable(namespace.clone(), path.clone())], |view| {
        let stored = view.variable(&namespace, &path).ok_or_else(|| Error::not_found("variable not found"))?;
        let items = opened_items(&**control, &namespace, &path, &stored.items)?;
        let info = items.get("certificate").and_then(|pem| CertificateInfo::of_pem(pem));
        info.map(summary).ok_or_else(|| Error::invalid("the item `certificate` has no certificate in PEM"))
    })
    .await
}

fn summary(info: CertificateInfo) -> CertificateSummary {
    let time = |seconds: i64| Time(Timestamp(seconds.saturating_mul(1_000_000_000)));
    CertificateSummary {
        names: if info.dns_names.is_empty() { vec![info.common_name] } else { info.dns_names },
        issuer: info.issuer,
        not_before: time(info.not_before.as_second()),
        not_after: time(info.not_after.as_second()),
    }
}
