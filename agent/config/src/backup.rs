//! Builds the schedule of backups from the `server.backup` block.

use std::path::PathBuf;
use std::time::Duration;

use orch_model::ids::Secret;
use orch_server::config::{BackupConfig, BackupDestination, S3Settings};

use crate::host::Host;
use crate::merged::MergedSettings;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(3600);
/// The names of backups have whole seconds.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(8760 * 3600);
const DEFAULT_RETAIN: usize = 24;
const MAX_RETAIN: i64 = 10_000;
/// A key of S3 has at most 1,024 bytes.
const MAX_PREFIX: usize = 512;

pub(crate) fn build(merged: &mut MergedSettings, host: &Host) -> Option<BackupConfig> {
    if !merged.has_block("server.backup") {
        return None;
    }
    let interval = merged.duration("server.backup.interval").unwrap_or(DEFAULT_INTERVAL);
    if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&interval) {
        merged.reject("server.backup.interval", "must be from 1s to 8760h");
    }
    let retain = merged.int("server.backup.retain", 1, MAX_RETAIN).unwrap_or(DEFAULT_RETAIN);
    let directory = merged.text("server.backup.directory").map(PathBuf::from);
    let problem = match (directory, merged.has_block("server.backup.s3")) {
        (Some(path), false) if path.is_absolute() => {
            return Some(BackupConfig { interval, retain, destination: BackupDestination::Directory(path) });
        }
        (None, true) => {
            let destination = BackupDestination::S3(Box::new(s3(merged, host)?));
            return Some(BackupConfig { interval, retain, destination });
        }
        (Some(_), false) => "must be an absolute path",
        (Some(_), true) => "cannot be used together with an `s3` block",
        (None, false) => "or an `s3` block must say where backups are kept",
    };
    merged.reject("server.backup.directory", problem);
    None
}

fn s3(merged: &mut MergedSettings, host: &Host) -> Option<S3Settings> {
    let text = |key: &str| merged.text(&format!("server.backup.s3.{key}")).map(str::to_owned);
    let env = |name: &str| host.env.get(name).filter(|value| !value.is_empty()).cloned();
    // All credentials come from one source: a token of the environment does not fit a key of the file.
    let credentials = match [text("access_key_id"), text("secret_access_key"), text("session_token")] {
        [None, None, None] => [env("AWS_ACCESS_KEY_ID"), env("AWS_SECRET_ACCESS_KEY"), env("AWS_SESSION_TOKEN")],
        configured => configured,
    };
    let are_header_safe = credentials.iter().flatten().all(|text| text.bytes().all(|byte| byte.is_ascii_graphic()));
    let ([Some(access_key_id), Some(secret), token], true) = (credentials, are_header_safe) else {
        merged.reject(
            "server.backup.s3.access_key_id",
            "and `secret_access_key` are needed, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, without white space: \
             the role of an instance is never used",
        );
        return None;
    };
    // Keys of the environment belong to the service that the environment names.
    let env_endpoint = env("AWS_ENDPOINT_URL_S3").or_else(|| env("AWS_ENDPOINT_URL")).filter(|url| {
        text("endpoint").is_none() && text("access_key_id").is_none() && crate::addresses::is_plain_url(url)
    });
    // Not for Amazon, where a bucket in us-east-1 has always worked beside this variable.
    let default_region = env("AWS_DEFAULT_REGION").filter(|_| env_endpoint.is_some());
    let endpoint = text("endpoint").or(env_endpoint);
    let settings = S3Settings {
        bucket: text("bucket").unwrap_or_default(),
        prefix: text("prefix").unwrap_or_default().trim_matches('/').to_owned(),
        region: text("region")
            .or_else(|| env("AWS_REGION"))
            .or(default_region)
            .unwrap_or_else(|| "us-east-1".to_owned()),
        sends_checksum: merged.bool("server.backup.s3.checksum").unwrap_or(endpoint.is_none()),
        endpoint,
        ca_file: text("ca_file").map(PathBuf::from),
        access_key_id,
        secret_access_key: Secret::new(secret),
        session_token: token.map(Secret::new),
    };
    check(merged, &settings);
    Some(settings)
}

fn check(merged: &mut MergedSettings, S3Settings { bucket, prefix, region, endpoint, .. }: &S3Settings) {
    // Bucket and region become part of a host name.
    for (path, name) in [("server.backup.s3.bucket", bucket), ("server.backup.s3.region", region)] {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_plain || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || name.len() > 63 {
            merged.reject(path, "must be a name of at most 63 letters, digits, dots, dashes and underscores");
        }
    }
    let is_odd = |part: &str| ["", ".", ".."].contains(&part) || part.contains(char::is_control);
    if prefix.len() > MAX_PREFIX || !prefix.is_empty() && prefix.split('/').any(is_odd) {
        merged.reject("server.backup.s3.prefix", "must be a path of at most 512 bytes without `.`, `..` or `//`");
    }
    if endpoint.as_deref().is_some_and(|url| !crate::addresses::is_plain_url(url)) {
        merged.reject("server.backup.s3.endpoint", "must be a URL like https://s3.example.org, without user or query");
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{ConfigFiles, SERVER, host};
    use crate::{Agent, Sources};

    use super::*;

    const KEYS: &str = "access_key_id = \"id\"\nsecret_access_key = \"hunter2\"";

    fn block(backup: &str) -> String {
        format!("{SERVER}server {{\nbackup {{\n{backup}\n}}\n}}\n")
    }

    fn bucket(agent: Agent) -> S3Settings {
        match agent.server.unwrap().backup.unwrap().destination {
            BackupDestination::S3(settings) => *settings,
            BackupDestination::Directory(path) => panic!("{}", path.display()),
        }
    }

    #[test]
    fn unusable_backup_blocks_are_refused() {
        let s3 = |more: &str| format!("s3 {{\n{KEYS}\n{more}\n}}");
        for (backup, part) in [
            (String::new(), "must say where backups are kept"),
            ("directory = \"backups\"".into(), "absolute path"),
            ("directory = \"/b\"\nretain = 0".into(), "from 1 to 10000"),
            ("directory = \"/b\"\ninterval = \"0s\"".into(), "from 1s to 8760h"),
            (format!("directory = \"/b\"\n{}", s3("")), "cannot be used together"),
            ("s3 { bucket = \"b\" }".into(), "the role of an instance is never used"),
            (s3("bucket = \"evil.example/\""), "s3.bucket` must be a name"),
            (s3("bucket = \"b\"\nprefix = \"a/../b\""), "s3.prefix` must be a path"),
            (s3("bucket = \"b\"\nendpoint = \"https://me:hunter2@s3\""), "without user or query"),
        ] {
            let error = ConfigFiles::new().with("a.hcl", &block(&backup)).load().unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("hunter2"), "{backup}: {error}");
        }
    }

    #[test]
    fn credentials_of_a_bucket_come_from_the_file_or_else_all_from_the_environment() {
        let mut host = host();
        let variables = [("AWS_ACCESS_KEY_ID", "e"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_SESSION_TOKEN", "t")];
        host.env.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for (keys, id, has_token) in [("", "e", true), (KEYS, "id", false)] {
            let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
            std::fs::write(&file, block(&format!("s3 {{\nbucket = \"b\"\n{keys}\n}}"))).unwrap();
            let agent = crate::load(&Sources { files: vec![file.path().into()], ..Sources::default() }, &host).unwrap();
            assert!(!format!("{agent:?}").contains("hunter2"));
            let settings = bucket(agent);
            assert_eq!((settings.access_key_id.as_str(), settings.session_token.is_some()), (id, has_token));
        }
    }

    #[test]
    fn the_service_of_the_environment_goes_with_its_keys_and_gets_checksums_only_on_request() {
        let mut host = host();
        let url = "https://s3.example.org";
        let variables =
            [("ACCESS_KEY_ID", "e"), ("SECRET_ACCESS_KEY", "s"), ("ENDPOINT_URL", url), ("DEFAULT_REGION", "lab")];
        host.env.extend(variables.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())));
        for (more, expected) in [
            ("", (Some(url), "lab", false)),
            ("checksum = true", (Some(url), "lab", true)),
            (KEYS, (None, "us-east-1", true)),
        ] {
            let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
            std::fs::write(&file, block(&format!("s3 {{\nbucket = \"b\"\n{more}\n}}"))).unwrap();
            let sources = Sources { files: vec![file.path().into()], ..Sources::default() };
            let settings = bucket(crate::load(&sources, &host).unwrap());
            assert_eq!((settings.endpoint.as_deref(), settings.region.as_str(), settings.sends_checksum), expected);
        }
    }
}
