//! Access control.

use http::Method;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::acl::{
    AclBootstrapRequest, AclPolicy, AclPolicyListStub, AclRole, AclToken, AclTokenListStub, CallerPermissions,
};
use crate::acl_login::{
    AclAuthMethod, AclAuthMethodListStub, AclBindingRule, AclLoginRequest, AclOidcAuthUrlRequest,
    AclOidcAuthUrlResponse, AclOidcCompleteAuthRequest, OneTimeTokenResponse,
};

impl Client {
    /// Creates the first management token.
    pub async fn acl_bootstrap(&self, request: &AclBootstrapRequest) -> Result<AclToken, Error> {
        self.write(Method::PUT, "/v1/acl/bootstrap", &[], Some(request)).await
    }

    pub async fn acl_policies(&self, options: &QueryOptions) -> Result<(Vec<AclPolicyListStub>, QueryMeta), Error> {
        self.get("/v1/acl/policies", options).await
    }

    pub async fn acl_policy(&self, name: &str) -> Result<AclPolicy, Error> {
        self.get(&path(["acl", "policy", name]), &QueryOptions::default()).await.map(|(policy, _)| policy)
    }

    /// The policies of the client's token.
    pub async fn acl_own_policies(&self) -> Result<Vec<AclPolicy>, Error> {
        self.get("/v1/acl/policy/self", &QueryOptions::default()).await.map(|(policies, _)| policies)
    }

    /// Creates or updates a policy.
    pub async fn put_acl_policy(&self, policy: &AclPolicy) -> Result<(), Error> {
        self.write_bytes(Method::PUT, &path(["acl", "policy", &policy.name]), &[], Some(policy)).await.map(drop)
    }

    pub async fn delete_acl_policy(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["acl", "policy", name]), &[], NO_BODY).await.map(drop)
    }

    pub async fn acl_tokens(&self, options: &QueryOptions) -> Result<(Vec<AclTokenListStub>, QueryMeta), Error> {
        self.get("/v1/acl/tokens", options).await
    }

    pub async fn acl_token(&self, accessor: &str) -> Result<AclToken, Error> {
        self.get(&path(["acl", "token", accessor]), &QueryOptions::default()).await.map(|(token, _)| token)
    }

    /// The client's own token.
    pub async fn acl_own_token(&self) -> Result<AclToken, Error> {
        self.get("/v1/acl/token/self", &QueryOptions::default()).await.map(|(token, _)| token)
    }

    /// What the client's token permits.
    pub async fn acl_permissions(&self) -> Result<CallerPermissions, Error> {
        self.get("/v1/orch/acl/permissions", &QueryOptions::default()).await.map(|(permissions, _)| permissions)
    }

    pub async fn create_acl_token(&self, token: &AclToken) -> Result<AclToken, Error> {
        self.write(Method::PUT, "/v1/acl/token", &[], Some(token)).await
    }

    /// Updates name, type, policies and roles of a token.
    pub async fn update_acl_token(&self, token: &AclToken) -> Result<AclToken, Error> {
        self.write(Method::PUT, &path(["acl", "token", &token.accessor_id]), &[], Some(token)).await
    }

    pub async fn delete_acl_token(&self, accessor: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["acl", "token", accessor]), &[], NO_BODY).await.map(drop)
    }

    pub async fn acl_roles(&self, options: &QueryOptions) -> Result<(Vec<AclRole>, QueryMeta), Error> {
        self.get("/v1/acl/roles", options).await
    }

    pub async fn acl_role(&self, id: &str) -> Result<AclRole, Error> {
        self.get(&path(["acl", "role", id]), &QueryOptions::default()).await.map(|(role, _)| role)
    }

    pub async fn acl_role_named(&self, name: &str) -> Result<AclRole, Error> {
        self.get(&path(["acl", "role", "name", name]), &QueryOptions::default()).await.map(|(role, _)| role)
    }

    /// Creates a role, or updates the one with its ID.
    pub async fn put_acl_role(&self, role: &AclRole) -> Result<AclRole, Error> {
        self.write(Method::PUT, "/v1/acl/role", &[], Some(role)).await
    }

    pub async fn delete_acl_role(&self, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["acl", "role", id]), &[], NO_BODY).await.map(drop)
    }

    pub async fn acl_auth_methods(
        &self,
        options: &QueryOptions,
    ) -> Result<(Vec<AclAuthMethodListStub>, QueryMeta), Error> {
        self.get("/v1/acl/auth-methods", options).await
    }

    pub async fn acl_auth_method(&self, name: &str) -> Result<AclAuthMethod, Error> {
        self.get(&path(["acl", "auth-method", name]), &QueryOptions::default()).await.map(|(method, _)| method)
    }

    /// Creates or updates an auth method.
    pub async fn put_acl_auth_method(&self, method: &AclAuthMethod) -> Result<AclAuthMethod, Error> {
        self.write(Method::PUT, &path(["acl", "auth-method", &method.name]), &[], Some(method)).await
    }

    pub async fn delete_acl_auth_method(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["acl", "auth-method", name]), &[], NO_BODY).await.map(drop)
    }

    pub async fn acl_binding_rules(&self, options: &QueryOptions) -> Result<(Vec<AclBindingRule>, QueryMeta), Error> {
        self.get("/v1/acl/binding-rules", options).await
    }

    pub async fn acl_binding_rule(&self, id: &str) -> Result<AclBindingRule, Error> {
        self.get(&path(["acl", "binding-rule", id]), &QueryOptions::default()).await.map(|(rule, _)| rule)
    }

    /// Creates a rule, or updates the one with its ID.
    pub async fn put_acl_binding_rule(&self, rule: &AclBindingRule) -> Result<AclBindingRule, Error> {
        self.write(Method::PUT, "/v1/acl/binding-rule", &[], Some(rule)).await
    }

    pub async fn delete_acl_binding_rule(&self, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["acl", "binding-rule", id]), &[], NO_BODY).await.map(drop)
    }

    /// Logs a program in.
    pub async fn acl_login(&self, request: &AclLoginRequest) -> Result<AclToken, Error> {
        self.write(Method::PUT, "/v1/acl/login", &[], Some(request)).await
    }

    /// Creates a secret that can be exchanged for the caller's token once.
    pub async fn acl_one_time_token(&self) -> Result<OneTimeTokenResponse, Error> {
        self.write(Method::PUT, "/v1/acl/token/onetime", &[], NO_BODY).await
    }

    /// Begins the login of a person.
    pub async fn acl_oidc_auth_url(&self, request: &AclOidcAuthUrlRequest) -> Result<AclOidcAuthUrlResponse, Error> {
        self.write(Method::PUT, "/v1/acl/oidc/auth-url", &[], Some(request)).await
    }

    /// Completes the login of a person.
    pub async fn acl_oidc_complete_auth(&self, request: &AclOidcCompleteAuthRequest) -> Result<AclToken, Error> {
        self.write(Method::PUT, "/v1/acl/oidc/complete-auth", &[], Some(request)).await
    }
}
