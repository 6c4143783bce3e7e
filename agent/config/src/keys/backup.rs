//! Keys of the `server.backup` block.

use super::{Key, Kind, Section, keys, supported};

const BACKUP: &[Key] = &[
    supported(
        "interval",
        Kind::Duration,
        "Time between two [backups](backups.md#on-a-schedule), from `1s` to `8760h`; set the block alike on all servers; default `1h`",
    ),
    supported("retain", Kind::Int, "Number of backups that are kept, from 1 to 10,000; default 24"),
    supported(
        "directory",
        Kind::Text,
        "Absolute path of the directory for the backups; required without an `s3` block",
    ),
];

const S3: &[Key] = &[
    supported("bucket", Kind::Text, "Bucket for the backups; required"),
    supported("prefix", Kind::Text, "Folder in the bucket, of at most 512 bytes; default: none"),
    supported("region", Kind::Text, "Region of the bucket; default `AWS_REGION`, or else `us-east-1`"),
    supported(
        "endpoint",
        Kind::Text,
        "URL of a compatible service; default: `AWS_ENDPOINT_URL` if the access key is the environment's, or else Amazon's",
    ),
    supported(
        "checksum",
        Kind::Bool,
        "Send a SHA-256 header with each upload, as Object Lock requires; default: only without an endpoint",
    ),
    supported("ca_file", Kind::Text, "File with the CAs of the service's certificate; default: those of the system"),
    supported("access_key_id", Kind::Text, "ID of the access key; default `AWS_ACCESS_KEY_ID`"),
    supported("secret_access_key", Kind::Text, "Its secret; default `AWS_SECRET_ACCESS_KEY`"),
    supported("session_token", Kind::Text, "Token of a temporary access key; default `AWS_SESSION_TOKEN`"),
];

pub(super) const SECTIONS: &[Section] = &[keys("server.backup", BACKUP), keys("server.backup.s3", S3)];
