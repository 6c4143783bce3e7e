//! Functions of consul-template and Sprig that do not exist here, with the reason.

const DENIED: &[&str] = &["executeTemplate", "plugin", "writeToFile"];
const DEBUGGING: &[&str] = &["spew_dump", "spew_printf", "spew_sdump", "spew_sprintf"];
const RANDOM: &[&str] =
    &["uuidv4", "randAlphaNum", "randAlpha", "randAscii", "randNumeric", "randBytes", "randInt", "shuffle"];
const UNIMPLEMENTED: &[&str] =
    &["abbrevboth", "adler32sum", "b32dec", "b32enc", "durationRound", "toDecimal", "urlJoin", "urlParse"];
pub(super) const HOST: &[&str] = &["env", "expandenv", "getHostByName"];
const KEYS: &[&str] = &[
    "genPrivateKey",
    "genCA",
    "genCAWithKey",
    "genSelfSignedCert",
    "genSelfSignedCertWithKey",
    "genSignedCert",
    "genSignedCertWithKey",
    "buildCustomCert",
    "derivePassword",
    "htpasswd",
    "bcrypt",
    "encryptAES",
    "decryptAES",
];

/// Lists of names, each with the reason why they are not supported. The function is the subject of the reason.
pub(super) type Reasons = &'static [(&'static [&'static str], &'static str)];

pub(super) const CONSUL_TEMPLATE: Reasons = &[
    (DENIED, "is denied to templates"),
    (DEBUGGING, "is not supported: use toJSONPretty or printf"),
    (&["byMeta", "keyExistsGet"], "is not implemented"),
    (&["sockaddr"], "is not supported: read the NOMAD_IP_, NOMAD_ADDR_ and NOMAD_HOST_IP_ variables with env"),
];

pub(super) const SPRIG: Reasons = &[
    (RANDOM, "is not supported: the file would change each time it is rendered"),
    (HOST, "is denied to templates: use env"),
    (KEYS, "is not supported: create keys and passwords elsewhere and pass them to the task"),
    (UNIMPLEMENTED, "is not implemented"),
];

/// The reason why a function is not supported; `None` for unknown functions.
pub(super) fn reason(reasons: Reasons, name: &str) -> Option<&'static str> {
    reasons.iter().find(|(names, _)| names.contains(&name)).map(|(_, reason)| *reason)
}
