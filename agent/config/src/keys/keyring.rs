//! Keys of the `keyring` blocks.

use super::{BlockLabel, Key, Kind, Section, SectionContents, supported};

const KEYS: &[Key] = &[
    supported(
        "active",
        Kind::Bool,
        "Whether this provider encrypts root keys; with `false` it only decrypts existing ones; default `true`",
    ),
    supported("name", Kind::Text, "Tells several blocks of a provider apart"),
    supported("address", Kind::Text, "`transit`: URL of Vault or OpenBao; default `VAULT_ADDR`"),
    supported("token", Kind::Text, "`transit`: token that may use the key; default `VAULT_TOKEN`"),
    supported("key_name", Kind::Text, "`transit`, `azurekeyvault`: name of the key; required"),
    supported("mount_path", Kind::Text, "`transit`: path of the secrets engine; default `transit`"),
    supported("namespace", Kind::Text, "`transit`: namespace of the secrets engine; default `VAULT_NAMESPACE`"),
    supported("key_id_prefix", Kind::Text, "`transit`: text before the name under which the key is stored"),
    supported("disable_renewal", Kind::Bool, "`transit`: do not renew the token; default `false`"),
    supported(
        "tls_ca_cert",
        Kind::Text,
        "`transit`: file with the authority of its certificate; default `VAULT_CACERT`",
    ),
    supported("tls_client_cert", Kind::Text, "`transit`: file with a client certificate; default `VAULT_CLIENT_CERT`"),
    supported("tls_client_key", Kind::Text, "`transit`: file with its key; default `VAULT_CLIENT_KEY`"),
    supported(
        "tls_server_name",
        Kind::Text,
        "`transit`: name in its certificate, if it is not that in `address`; default `VAULT_TLS_SERVER_NAME`",
    ),
    supported("tls_skip_verify", Kind::Bool, "`transit`: accept any certificate; default `VAULT_SKIP_VERIFY`"),
    supported("region", Kind::Text, "`awskms`, `gcpckms`: region of the key; default `AWS_REGION`, `GOOGLE_REGION`"),
    supported("access_key", Kind::Text, "`awskms`: ID of the access key; default `AWS_ACCESS_KEY_ID`"),
    supported("secret_key", Kind::Text, "`awskms`: its secret; default `AWS_SECRET_ACCESS_KEY`"),
    supported("session_token", Kind::Text, "`awskms`: token of temporary credentials; default `AWS_SESSION_TOKEN`"),
    supported("kms_key_id", Kind::Text, "`awskms`: ID, ARN or alias of the key; required"),
    supported("endpoint", Kind::Text, "`awskms`: URL of the service, if it is not that of the region"),
    supported("tenant_id", Kind::Text, "`azurekeyvault`: tenant of the application; default `AZURE_TENANT_ID`"),
    supported("client_id", Kind::Text, "`azurekeyvault`: ID of the application; default `AZURE_CLIENT_ID`"),
    supported("client_secret", Kind::Text, "`azurekeyvault`: its secret; default `AZURE_CLIENT_SECRET`"),
    supported("environment", Kind::Text, "`azurekeyvault`: cloud; default `AZURE_ENVIRONMENT` or `AZUREPUBLICCLOUD`"),
    supported("vault_name", Kind::Text, "`azurekeyvault`: name of the vault; required"),
    supported("resource", Kind::Text, "`azurekeyvault`: domain of the vault; default `vault.azure.net`"),
    supported(
        "credentials",
        Kind::Text,
        "`gcpckms`: key of a service account in JSON, or its file; default `GOOGLE_CREDENTIALS`, `GOOGLE_APPLICATION_CREDENTIALS`",
    ),
    supported("project", Kind::Text, "`gcpckms`: project of the key; default `GOOGLE_PROJECT`"),
    supported("key_ring", Kind::Text, "`gcpckms`: key ring; required"),
    supported("crypto_key", Kind::Text, "`gcpckms`: name of the key; required"),
];

pub(super) const SECTIONS: &[Section] =
    &[Section { path: "keyring", label: BlockLabel::Name, contents: SectionContents::Keys(KEYS) }];
