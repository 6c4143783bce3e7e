//! The middleware `headers`: custom headers, those for security, and CORS.

use ::http::{HeaderName, HeaderValue};

use super::{Action, Cors, Options, header_name};
use crate::settings::boolean;

/// Options whose value is that of a response header.
const VALUES: [(&str, &str); 7] = [
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("customframeoptionsvalue", "x-frame-options"),
    ("featurepolicy", "feature-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("referrerpolicy", "referrer-policy"),
];

/// Options that switch on a response header with a fixed value.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("framedeny", "x-frame-options", "DENY"),
];

/// Options that are read together with others.
const COMBINED: [&str; 13] = [
    "accesscontrolallowcredentials",
    "accesscontrolallowheaders",
    "accesscontrolallowmethods",
    "accesscontrolalloworiginlist",
    "accesscontrolalloworiginlistregex",
    "accesscontrolexposeheaders",
    "accesscontrolmaxage",
    "addvaryheader",
    "forcestsheader",
    "sslredirect",
    "stsincludesubdomains",
    "stspreload",
    "stsseconds",
];

impl Options<'_> {
    pub(super) fn headers(&self) -> Result<Vec<Action>, String> {
        let mut actions = Vec::new();
        for (key, value) in &self.values {
            actions.extend(single(key, value)?);
        }
        // After those with a value of their own: of two actions for one header, the earlier wins.
        for (_, name, value) in SWITCHES.into_iter().filter(|(option, ..)| self.is_true(option)) {
            actions.push(Action::ResponseHeader(HeaderName::from_static(name), HeaderValue::from_static(value)));
        }
        actions.extend(self.strict_transport()?);
        if self.is_true("sslredirect") {
            actions.push(Action::RedirectScheme { scheme: "https".to_owned(), port: None, permanent: true });
        }
        if self.values.keys().any(|key| key.starts_with("accesscontrol")) {
            actions.push(Action::Cors(self.cors()?));
        }
        Ok(actions)
    }

    fn strict_transport(&self) -> Result<Option<Action>, String> {
        let Some(seconds) = self.number::<u64>("stsseconds")?.filter(|seconds| *seconds > 0) else { return Ok(None) };
        let mut value = format!("max-age={seconds}");
        for (option, text) in [("stsincludesubdomains", "; includeSubDomains"), ("stspreload", "; preload")] {
            value.push_str(if self.is_true(option) { text } else { "" });
        }
        let value = HeaderValue::from_str(&value).map_err(|error| error.to_string())?;
        Ok(Some(Action::StrictTransport { value, is_forced: self.is_true("forcestsheader") }))
    }

    fn cors(&self) -> Result<Cors, String> {
        let origins = self.list("accesscontrolalloworiginlist");
        let patterns = self.list("accesscontrolalloworiginlistregex");
        Ok(Cors {
            varies: self.is_true("addvaryheader") || origins != ["*"],
            origins,
            origin_patterns: patterns.iter().map(|text| self.pattern(text)).collect::<Result<_, _>>()?,
            methods: self.list("accesscontrolallowmethods").join(","),
            headers: self.list("accesscontrolallowheaders").join(","),
            exposed_headers: self.list("accesscontrolexposeheaders").join(","),
            with_credentials: self.is_true("accesscontrolallowcredentials"),
            max_age: self.number("accesscontrolmaxage")?.unwrap_or(0),
        })
    }
}

/// The action of an option that needs no other option. Fails for an option that is not supported.
fn single(key: &str, value: &str) -> Result<Option<Action>, String> {
    let unsupported = || format!("sets {key}={value}, which is not supported");
    let parsed = || HeaderValue::from_str(value).map_err(|_| unsupported());
    if let Some(name) = key.strip_prefix("customrequestheaders.") {
        return Ok(Some(Action::RequestHeader(header_name(name)?, parsed()?)));
    }
    if let Some(name) = key.strip_prefix("customresponseheaders.") {
        return Ok(Some(Action::ResponseHeader(header_name(name)?, parsed()?)));
    }
    if let Some((_, name)) = VALUES.into_iter().find(|(option, _)| *option == key) {
        return Ok(Some(Action::ResponseHeader(HeaderName::from_static(name), parsed()?)));
    }
    let is_supported = match key.split('[').next().unwrap_or_default() {
        "isdevelopment" => boolean(value) == Some(false),
        // What `trusted_proxies` does.
        "sslproxyheaders.x-forwarded-proto" => value == "https",
        // For `allowedhosts`, which is not supported.
        "hostsproxyheaders" => true,
        key if SWITCHES.iter().any(|(option, ..)| *option == key) => boolean(value).is_some(),
        key => COMBINED.contains(&key),
    };
    if is_supported { Ok(None) } else { Err(unsupported()) }
}
