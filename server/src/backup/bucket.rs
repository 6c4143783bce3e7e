//! An S3 bucket as the store of backups.

use std::fs::File;
use std::io::SeekFrom;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path as Key;
use object_store::{Certificate, ClientOptions, ObjectStoreExt as _, RetryConfig};
use orch_failure::ErrorChain;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};

use super::store::BackupStore;
use crate::config::S3Settings;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a listing or a deletion.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for an upload or a download.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The limit of S3 for one `PUT`. An upload in parts would leave billed parts behind whenever a leader fails.
const MAX_BYTES: u64 = 5 << 30;

/// The longest message of the service that is repeated, in characters.
const MAX_MESSAGE: usize = 400;

pub(super) struct Bucket {
    client: AmazonS3,
    name: String,
    /// Empty, or ends with a slash.
    prefix: String,
    scratch_dir: PathBuf,
}

impl Bucket {
    pub(super) fn open(settings: &S3Settings, scratch_dir: &Path) -> Result<Self, String> {
        let S3Settings {
            bucket,
            prefix,
            region,
            endpoint,
            ca_file,
            sends_checksum,
            access_key_id,
            secret_access_key,
            session_token,
        } = settings;
        let mut options = ClientOptions::new()
            .with_allow_http(true)
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_timeout(TRANSFER_TIMEOUT);
        if let Some(path) = ca_file {
            let unusable = |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
            let pem = std::fs::read(path).map_err(|error| unusable(&error))?;
            let authorities = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(&error))?;
            options = authorities.into_iter().fold(options, ClientOptions::with_root_certificate);
            options = options.with_no_system_certificates(true);
        }
        // With keys of its own, the builder never asks the metadata service of an instance.
        let mut builder = AmazonS3Builder::new()
            .with_access_key_id(access_key_id)
            .with_secret_access_key(secret_access_key.reveal())
            .with_bucket_name(bucket)
            .with_region(region)
            .with_client_options(options)
            // Not every compatible service has it.
            .with_disable_bulk_delete(true)
            // The leader's task retries.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
        if let Some(token) = session_token {
            builder = builder.with_token(token.reveal());
        }
        if *sends_checksum {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        builder = match endpoint {
            Some(endpoint) => builder.with_endpoint(endpoint),
            // Amazon's wildcard certificate covers one DNS label, so bucket names with dots go into the path.
            None => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
        };
        let client = builder.build().map_err(|error| format!("cannot use the bucket {bucket}: {}", cause(&error)))?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { client, name: bucket.clone(), prefix, scratch_dir: scratch_dir.to_owned() })
    }

    fn key(&self, name: &str) -> Result<Key, object_store::Error> {
        Ok(Key::parse(format!("{}{name}", self.prefix))?)
    }

    async fn within<T>(
        &self,
        timeout: Duration,
        verb: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, String> {
        let result = tokio::time::timeout(timeout, work).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.map_err(|error| format!("cannot {verb} s3://{}/{}: {}", self.name, self.prefix, cause(&*error)))
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[async_trait]
impl BackupStore for Bucket {
    fn scratch_dir(&self) -> &Path {
        &self.scratch_dir
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, String> {
        // A listing of the whole folder would fail on foreign keys that the library takes for invalid paths.
        let start = format!("{}{prefix}", self.prefix);
        self.within(REQUEST_TIMEOUT, "list", async {
            let mut names = Vec::new();
            let mut page_token = None;
            loop {
                let options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
                let page = self.client.list_paginated(Some(&start), options).await?;
                let keys = page.result.objects.iter().map(|object| object.location.as_ref());
                names.extend(keys.filter_map(|key: &str| key.strip_prefix(&self.prefix)).map(str::to_owned));
                page_token = page.page_token;
                if page_token.is_none() {
                    return Ok(names);
                }
            }
        })
        .await
    }

    async fn put(&self, name: &str, content: File) -> Result<(), String> {
        self.within(TRANSFER_TIMEOUT, "write a backup to", async {
            check_size(content.metadata()?.len())?;
            let mut bytes = Vec::new();
            tokio::fs::File::from_std(content).read_to_end(&mut bytes).await?;
            self.client.put(&self.key(name)?, bytes.into()).await?;
            Ok(())
        })
        .await
    }

    async fn get(&self, name: &str) -> Result<File, String> {
        self.within(TRANSFER_TIMEOUT, "read a backup in", async {
            let mut parts = self.client.get(&self.key(name)?).await?.into_stream();
            let mut file = tokio::fs::File::from_std(tempfile::tempfile_in(&self.scratch_dir)?);
            let mut size = 0;
            while let Some(part) = parts.next().await.transpose()? {
                size += part.len() as u64;
                check_size(size)?;
                file.write_all(&part).await?;
            }
            file.flush().await?;
            file.seek(SeekFrom::Start(0)).await?;
            Ok(file.into_std().await)
        })
        .await
    }

    async fn delete(&self, name: &str) -> Result<(), String> {
        self.within(REQUEST_TIMEOUT, "delete a backup in", async { Ok(self.client.delete(&self.key(name)?).await?) })
            .await
    }
}

fn check_size(bytes: u64) -> Result<(), Failure> {
    if bytes > MAX_BYTES { Err(format!("it is larger than {} GiB", MAX_BYTES >> 30).into()) } else { Ok(()) }
}

/// The error without the XML of the service, except its code: the other elements can repeat the session token.
fn cause(error: &(dyn std::error::Error + 'static)) -> String {
    let text = ErrorChain(error).to_string();
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let shown = match code {
        Some((code, _)) if text.to_ascii_lowercase().contains("content-md5") => {
            format!("the service answered {code}: a bucket with Object Lock needs `checksum = true`")
        }
        Some((code, _)) => format!("the service answered {code}"),
        None => text.split('<').next().unwrap_or_default().to_owned(),
    };
    shown.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE).collect()
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, StatusCode};

    use super::*;

    #[tokio::test]
    async fn a_locked_bucket_takes_a_backup_with_a_checksum() {
        let locked = async |headers: HeaderMap| match headers.get("x-amz-checksum-sha256") {
            Some(_) => Ok([("etag", "1")]),
            None => Err((StatusCode::BAD_REQUEST, "<Code>InvalidRequest</Code><Message>No Content-MD5</Message>")),
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(locked)).into_future());
        let put = async |sends_checksum| {
            let settings = S3Settings {
                bucket: "locked".into(),
                prefix: String::new(),
                region: "here".into(),
                endpoint: Some(endpoint.clone()),
                ca_file: None,
                sends_checksum,
                access_key_id: "id".into(),
                secret_access_key: orch_model::ids::Secret::new("secret".into()),
                session_token: None,
            };
            Bucket::open(&settings, &std::env::temp_dir()).unwrap().put("a", tempfile::tempfile().unwrap()).await
        };
        assert!(put(false).await.unwrap_err().ends_with("needs `checksum = true`"));
        put(true).await.unwrap();
    }
}
