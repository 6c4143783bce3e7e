//! Services and health checks.

use std::collections::BTreeMap;

use http::Method;
use orch_model::service::{NamespaceServices, ServiceRegistration};

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::service::{AppliedService, CheckResult, ServiceRoute, StandaloneService};

impl Client {
    /// The services that have instances, by namespace.
    pub async fn services(&self, options: &QueryOptions) -> Result<(Vec<NamespaceServices>, QueryMeta), Error> {
        self.get("/v1/services", options).await
    }

    /// The instances of a service.
    pub async fn service(
        &self,
        name: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<ServiceRegistration>, QueryMeta), Error> {
        self.get(&path(["service", name]), options).await
    }

    /// The routes of the ingress to the services of the namespace.
    pub async fn service_routes(&self, options: &QueryOptions) -> Result<(Vec<ServiceRoute>, QueryMeta), Error> {
        self.get("/v1/orch/routes", options).await
    }

    /// The routes of a job, and the web ports of those of its groups that no route reaches.
    pub async fn job_routes(&self, id: &str) -> Result<Vec<ServiceRoute>, Error> {
        self.get(&path(["orch", "job", id, "routes"]), &QueryOptions::default()).await.map(|(routes, _)| routes)
    }

    /// The standalone services of the namespace.
    pub async fn standalone_services(
        &self,
        options: &QueryOptions,
    ) -> Result<(Vec<StandaloneService>, QueryMeta), Error> {
        self.get("/v1/orch/standalone-services", options).await
    }

    /// Creates or replaces a standalone service, in its own namespace if it names one. Safe to repeat.
    pub async fn put_standalone_service(&self, service: &StandaloneService) -> Result<AppliedService, Error> {
        let namespace = [("namespace", service.namespace.as_str())];
        let params = if service.namespace.is_empty() { &[][..] } else { &namespace };
        self.write(Method::PUT, &path(["orch", "standalone-service", &service.name]), params, Some(service)).await
    }

    /// Deletes a standalone service of the namespace.
    pub async fn delete_standalone_service(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["orch", "standalone-service", name]), &[], NO_BODY).await.map(drop)
    }

    /// Removes an instance that has no allocation.
    pub async fn delete_service(&self, name: &str, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["service", name, id]), &[], NO_BODY).await.map(drop)
    }

    /// The latest results of an allocation's health checks, by their IDs.
    pub async fn allocation_checks(&self, id: &str) -> Result<BTreeMap<String, CheckResult>, Error> {
        // Nomad has `null` for an allocation without checks.
        let (checks, _) =
            self.get::<Option<_>>(&path(["client", "allocation", id, "checks"]), &QueryOptions::default()).await?;
        Ok(checks.unwrap_or_default())
    }
}
