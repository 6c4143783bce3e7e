//! The claims of a login, under the names that binding rules use.

use std::collections::BTreeMap;

use orch_model::acl_login::AuthMethodConfig;
use serde::Serialize;
use serde_json::Value;

use crate::LoginError;

/// Claims by the names that an auth method gives them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct MappedClaims {
    pub value: BTreeMap<String, String>,
    pub list: BTreeMap<String, Vec<String>>,
}

/// A claim by its name, or by a JSON pointer such as `/realm_access/roles`.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let found = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
    found.filter(|value| !value.is_null())
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

impl MappedClaims {
    /// Picks the claims that the auth method names. Missing claims are left out.
    pub fn of(config: &AuthMethodConfig, claims: &Value) -> Result<Self, LoginError> {
        let mut mapped = Self::default();
        for (source, name) in &config.claims {
            if let Some(value) = claim(claims, source) {
                let wrong = || LoginError::Refused(format!("the claim {source} is not a text, as ClaimMappings says"));
                mapped.value.insert(name.clone(), text(value).ok_or_else(wrong)?);
            }
        }
        for (source, name) in &config.list_claims {
            if let Some(value) = claim(claims, source) {
                let texts = match value {
                    Value::Array(items) => items.iter().map(text).collect(),
                    one => text(one).map(|one| vec![one]),
                };
                let wrong =
                    || LoginError::Refused(format!("the claim {source} is not a list, as ListClaimMappings says"));
                mapped.list.insert(name.clone(), texts.ok_or_else(wrong)?);
            }
        }
        Ok(mapped)
    }

    /// Replaces `${value.NAME}` in `template`. `None` if a claim is missing.
    pub fn interpolate(&self, template: &str) -> Option<String> {
        let mut out = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}')?;
            out.push_str(before);
            out.push_str(self.value.get(name.strip_prefix("value.")?)?);
            rest = after;
        }
        out.push_str(rest);
        Some(out)
    }
}
