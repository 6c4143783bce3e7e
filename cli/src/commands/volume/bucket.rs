//! An archive in S3, with the settings in the variables of Amazon's tools.

use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::BytesMut;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path as Key;
use object_store::{ClientOptions, MultipartUpload, ObjectStoreExt as _, RetryConfig};
use orch_api::client::Archive;
use orch_failure::ErrorChain;

use crate::env::aws_env;

/// S3 takes at most 10,000 parts. Their size grows by this amount after each thousand, which is enough for 850 GiB.
const PART_BYTES: usize = 16 << 20;
/// Part size for services that need equal parts. It is enough for 625 GiB.
const EQUAL_PART_BYTES: usize = 64 << 20;
/// Timeout for an answer, which includes the sending of a part. The volume's node waits longer, so that a slow upload
/// ends with an error that names the bucket.
const STALL: Duration = Duration::from_secs(9 * 60);

pub(super) struct Object {
    client: AmazonS3,
    key: Key,
    url: String,
    /// `None` for Amazon.
    endpoint: Option<String>,
}

impl Object {
    /// `None` unless `given` begins with `s3://`.
    pub(super) fn at(given: &Path) -> anyhow::Result<Option<Self>> {
        let Some((url, rest)) = given.to_str().and_then(|url| Some((url, url.strip_prefix("s3://")?))) else {
            return Ok(None);
        };
        let named =
            rest.split_once('/').filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty() && !key.ends_with('/'));
        let (bucket, key) = named.with_context(|| format!("{url} names no object: write s3://BUCKET/KEY"))?;
        // The name becomes a part of the URL, where `?`, `#` and `..` have a meaning.
        let is_plain = bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-' | '_'));
        ensure!(
            is_plain && !bucket.starts_with('.'),
            "{bucket:?} is not the name of a bucket: use letters, digits and . - _"
        );
        let required = |name| aws_env(name).with_context(|| format!("{url} needs the variable AWS_{name}"));
        let options = ClientOptions::new().with_allow_http(true).with_timeout_disabled().with_read_timeout(STALL);
        // With keys of its own, the builder never asks the metadata service of an instance.
        let mut builder = AmazonS3Builder::new()
            .with_access_key_id(required("ACCESS_KEY_ID")?)
            .with_secret_access_key(required("SECRET_ACCESS_KEY")?)
            .with_region(aws_env("REGION").or_else(|| aws_env("DEFAULT_REGION")).unwrap_or_else(|| "us-east-1".into()))
            .with_bucket_name(bucket)
            .with_retry(RetryConfig { max_retries: 3, ..RetryConfig::default() })
            .with_client_options(options);
        if let Some(token) = aws_env("SESSION_TOKEN") {
            builder = builder.with_token(token);
        }
        let endpoint = aws_env("ENDPOINT_URL_S3").or_else(|| aws_env("ENDPOINT_URL"));
        // Object Lock requires the header, and some compatible services refuse it.
        let calculation = aws_env("REQUEST_CHECKSUM_CALCULATION");
        if calculation.map_or(endpoint.is_none(), |when| when.eq_ignore_ascii_case("when_supported")) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        builder = match &endpoint {
            Some(endpoint) => builder.with_endpoint(endpoint),
            // Amazon's wildcard certificate covers one DNS label, so bucket names with dots go into the path.
            None => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
        };
        let unusable = || format!("cannot use {url}");
        let client = builder.build().with_context(unusable)?;
        let key = Key::parse(key).with_context(unusable)?;
        Ok(Some(Self { client, key, url: url.to_owned(), endpoint }))
    }

    pub(super) async fn read(&self) -> anyhow::Result<Archive<io::Error>> {
        let found = self.client.get(&self.key).await.map_err(|error| self.failed("read", &error))?;
        Ok(found.into_stream().map_err(|error| io::Error::other(cause(&error))).boxed())
    }

    /// The object appears, or replaces an older one, only when it is complete. Returns its size.
    pub(super) async fn write(
        &self,
        start: impl Future<Output = anyhow::Result<Archive<anyhow::Error>>>,
    ) -> anyhow::Result<u64> {
        let mut upload = self.client.put_multipart(&self.key).await.map_err(|error| self.failed("write", &error))?;
        let sent = tokio::select! {
            sent = async { self.send(start.await?, &mut *upload).await } => sent,
            _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted: nothing was written")),
        };
        if sent.is_err() {
            // The first error says more. Leftover parts are billed until a lifecycle rule of the bucket removes them.
            drop(upload.abort().await);
        }
        sent
    }

    async fn send(&self, mut archive: Archive<anyhow::Error>, upload: &mut dyn MultipartUpload) -> anyhow::Result<u64> {
        let mut buffer = BytesMut::new();
        let mut parts = 0;
        let mut bytes = 0;
        let failed = |error| self.failed("write", &error);
        while let Some(chunk) = archive.try_next().await? {
            buffer.extend_from_slice(&chunk);
            bytes += chunk.len() as u64;
            let part_bytes = part_bytes(self.endpoint.as_deref(), parts);
            if buffer.len() > part_bytes {
                upload.put_part(buffer.split_to(part_bytes).freeze().into()).await.map_err(failed)?;
                parts += 1;
            }
        }
        upload.put_part(buffer.freeze().into()).await.map_err(failed)?;
        upload.complete().await.map(|_| bytes).map_err(failed)
    }

    fn failed(&self, verb: &str, error: &object_store::Error) -> anyhow::Error {
        anyhow!("cannot {verb} {}: {}", self.url, cause(error))
    }
}

/// The size of the part that follows `parts` earlier parts.
fn part_bytes(endpoint: Option<&str>, parts: usize) -> usize {
    // R2 refuses parts of different sizes, and only after the last one.
    let is_r2 = endpoint.is_some_and(|url| url.contains(".r2.cloudflarestorage.com"));
    if is_r2 { EQUAL_PART_BYTES } else { PART_BYTES * (1 + parts / 1000) }
}

/// An error's text without the service's XML, except for the error code: the other elements can repeat the session
/// token.
fn cause(error: &object_store::Error) -> String {
    let text = ErrorChain(error).to_string();
    match text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")) {
        Some((code, _)) if text.to_ascii_lowercase().contains("content-md5") => format!(
            "the service answered {}: a bucket with Object Lock needs AWS_REQUEST_CHECKSUM_CALCULATION=when_supported",
            code.escape_debug()
        ),
        Some((code, _)) => format!("the service answered {}", code.escape_debug()),
        None => text.split('<').next().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_bucket_cannot_change_the_path_of_the_request() {
        for url in ["s3://b?x=/k", "s3://b#/k", "s3://../k", "s3://a@b/k"] {
            let error = Object::at(Path::new(url)).err().unwrap();
            assert!(error.to_string().contains("is not the name of a bucket"), "{url}: {error}");
        }
    }

    #[test]
    fn parts_grow_except_for_r2() {
        let r2 = Some("https://account.eu.r2.cloudflarestorage.com");
        assert_eq!(part_bytes(r2, 9_999), part_bytes(r2, 0));
        assert!((0..10_000).map(|parts| part_bytes(None, parts)).sum::<usize>() > 850 << 30);
    }
}
