//! Reports the certificates of the ingress that are about to expire, whether an operator or ACME has stored them.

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
        &[Table::Variables, Table::Jobs, Table::RootKeys]
    }

    fn min_pause(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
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
