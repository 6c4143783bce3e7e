//! Functions of consul-template and Sprig that do not exist here, with the reason.

use orch_model::admission::CONSUL_FUNCTIONS;

const DENIED: &[&str] = &["executeTemplate", "plugin", "writeToFile"];
const DEBUGGING: &[&str] = &["spew_dump", "spew_printf", "spew_sdump", "spew_sprintf"];
const RANDOM: &[&str] = &[
    "sprig_uuidv4",
    "sprig_randAlphaNum",
    "sprig_randAlpha",
    "sprig_randAscii",
    "sprig_randNumeric",
    "sprig_randBytes",
    "sprig_randInt",
    "sprig_shuffle",
];
const UNIMPLEMENTED: &[&str] = &[
    "byMeta",
    "keyExistsGet",
    "sprig_abbrevboth",
    "sprig_adler32sum",
    "sprig_b32dec",
    "sprig_b32enc",
    "sprig_durationRound",
    "sprig_toDecimal",
    "sprig_urlJoin",
    "sprig_urlParse",
];
pub(super) const HOST: &[&str] = &["sprig_env", "sprig_expandenv", "sprig_getHostByName"];
const KEYS: &[&str] = &[
    "sprig_genPrivateKey",
    "sprig_genCA",
    "sprig_genCAWithKey",
    "sprig_genSelfSignedCert",
    "sprig_genSelfSignedCertWithKey",
    "sprig_genSignedCert",
    "sprig_genSignedCertWithKey",
    "sprig_buildCustomCert",
    "sprig_derivePassword",
    "sprig_htpasswd",
    "sprig_bcrypt",
    "sprig_encryptAES",
    "sprig_decryptAES",
];

/// The reason why a function is not supported, with its name as subject; `None` for unknown functions.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    let reasons: &[(&[&str], &str)] = &[
        (CONSUL_FUNCTIONS, "needs Consul's mesh or agents, which orch does not have: use service or nodes"),
        (DENIED, "is denied to templates"),
        (DEBUGGING, "is not supported: use toJSONPretty or printf"),
        (RANDOM, "is not supported: the file would change each time it is rendered"),
        (HOST, "is denied to templates: use env"),
        (KEYS, "is not supported: create keys and passwords elsewhere and pass them to the task"),
        (UNIMPLEMENTED, "is not implemented"),
        (&["sockaddr"], "is not supported: read the NOMAD_IP_, NOMAD_ADDR_ and NOMAD_HOST_IP_ variables with env"),
    ];
    reasons.iter().find(|(names, _)| names.contains(&name)).map(|(_, reason)| *reason)
}
