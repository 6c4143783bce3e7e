//! Reports certificates that are about to expire: the built-in CA, and those of the ingress, whoever has stored them.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use orch_acme::Coverage;
use orch_api::Time;
use orch_api::ingress::{CERTIFICATES, NAMESPACE_CERTIFICATES};
use orch_model::notify::FaultKind;
use orch_model::variable::{Items, Variable};
use orch_model::{Namespace, Nanos, Timestamp};
use orch_state::Table;

use super::{Task, report_faults};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// How long before its end the built-in CA is a problem. Nodes that are often away need that long to get its successor.
const AUTHORITY_WARNING: Nanos = Nanos::from_secs(365 * 24 * 3600);

async fn report_authority(context: &LeaderContext) -> Result<(), ConsensusError> {
    let state = context.store.snapshot();
    if state.rules() < orch_state::RULES_WITH_CLOCK_STEPS {
        return Ok(());
    }
    let end = state.certificate_authority().and_then(|authority| orch_tls::authority_end(&authority.certificate));
    let end = end.map(Timestamp::from).filter(|end| end.since(wall_clock()) < AUTHORITY_WARNING);
    let error = end.map(|end| format!("The cluster's CA is valid only until {}", Time(end).text().unwrap_or_default()));
    report_faults(context, FaultKind::AuthorityExpiry, error.map(|error| (String::new(), error)).into_iter().collect())
        .await
}

pub(super) struct ReportCertificateFaults;

#[async_trait]
impl Task for ReportCertificateFaults {
    fn name(&self) -> &'static str {
        "report_certificate_faults"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        Duration::from_secs(600)
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Variables, Table::Jobs, Table::RootKeys, Table::Enrolment]
    }

    fn min_pause(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        report_authority(context).await?;
        if !context.keyring.is_usable() {
            return Ok(());
        }
        let state = context.store.snapshot();
        let home = Namespace::new(Namespace::DEFAULT);
        let variables =
            state.variables_below(&home, CERTIFICATES).chain(state.variables_below(&home, NAMESPACE_CERTIFICATES));
        let certificates = variables.filter_map(|variable| {
            let plain =
                context.keyring.open_sealed(&Variable::seal_context(&home, &variable.path), &variable.items).ok()?;
            let items: Items = serde_json::from_slice(&plain).ok()?;
            Some((variable.path.clone(), Coverage::of(items.get("certificate")?)?))
        });
        let certificates: Vec<_> = certificates.collect();
        // A certificate that no route uses is not renewed, so its expiry is expected.
        let is_used = |name: &String| match name.strip_prefix('*') {
            Some(domain) => state.routes().hosts().any(|(host, _)| host.ends_with(domain)),
            None => state.routes().claimants_of_host(name).next().is_some(),
        };
        let now = wall_clock().0 / 1_000_000_000;
        let mut errors = BTreeMap::new();
        for (path, certificate) in &certificates {
            let Some(end) = certificate.imminent_end(now) else { continue };
            let Some(name) = certificate.names().iter().find(|name| is_used(name)) else { continue };
            if !certificates.iter().any(|(_, other)| other.supersedes(certificate)) {
                let end = Time(Timestamp(Nanos::from_secs(end).0)).text().unwrap_or_default();
                errors.insert(path.clone(), format!("The certificate for {name} is valid only until {end}"));
            }
        }
        report_faults(context, FaultKind::CertificateExpiry, errors).await
    }
}
