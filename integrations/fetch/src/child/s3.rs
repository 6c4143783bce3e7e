//! Downloads from Amazon S3 and compatible services.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path as Key;
use object_store::{ClientOptions, GetOptions, ObjectStore, RetryConfig};
use orch_failure::ErrorChain;

use super::download_file::{self, DownloadFile};
use super::{DOWNLOAD, Fetched, download_too_large};
use crate::dir::Dir;
use crate::failure::{Failure, FailureKind};
use crate::protocol::{FetchSpec, OUT};
use crate::request::Mode;
use crate::resume::Checkpoint;
use crate::source::S3Location;
use crate::unpack::{TreeWriter, UnpackBudget};
use object_store::{GetRange, GetResult, ObjectStoreExt as _};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Downloads the object with the key of the source, or else all objects below it.
pub(super) async fn fetch(spec: &FetchSpec, s3: &S3Location) -> Result<Fetched, Failure> {
    let store = build_store(spec, s3)?;
    let key = Key::parse(&s3.key)
        .map_err(|error| Failure::new(FailureKind::Malformed, format!("the key is invalid: {error}")))?;
    let bucket = Bucket { spec, store: &store, key: &key };
    let may_be_object = !s3.key.is_empty() && (spec.mode != Mode::Dir || spec.source.archive.is_some());
    let may_be_directory = spec.mode != Mode::File && spec.source.archive.is_none() && s3.version.is_none();
    if may_be_object {
        let options = GetOptions { version: s3.version.clone(), ..GetOptions::default() };
        if bucket.resume(options.clone()).await?
            || bucket.download(&key, options, &mut DownloadBudget::new(spec)).await?
        {
            return Ok(Fetched::File);
        }
    }
    if may_be_directory && bucket.download_directory().await? {
        return Ok(Fetched::Tree);
    }
    Err(Failure::fetch(format!("the bucket {:?} has no object or directory {:?}", s3.bucket, s3.key)))
}

struct Bucket<'a> {
    spec: &'a FetchSpec,
    store: &'a AmazonS3,
    key: &'a Key,
}

impl Bucket<'_> {
    /// Downloads the rest of the source's object. Returns false if there is no checkpoint, or the object has changed.
    async fn resume(&self, options: GetOptions) -> Result<bool, Failure> {
        let Some(Checkpoint { validator, length }) = download_file::checkpoint() else { return Ok(false) };
        let options = GetOptions { if_match: Some(validator), range: Some(GetRange::Offset(length)), ..options };
        let response = match self.store.get_opts(self.key, options).await {
            Ok(response) => response,
            // Without an answer, nothing speaks against the checkpoint.
            Err(error) if self.store.head(self.key).await.is_err_and(|head_error| self.is_transient(&head_error)) => {
                return Err(self.failure(&error));
            }
            Err(_) => return Ok(false),
        };
        let mut budget = DownloadBudget::new(self.spec);
        budget.spend(length)?;
        let file = DownloadFile::open(self.spec, length, response.meta.e_tag.clone())?;
        self.receive(response, file, &mut budget).await.map(|()| true)
    }

    fn is_transient(&self, error: &object_store::Error) -> bool {
        self.failure(error).kind == FailureKind::Transient
    }

    async fn receive(
        &self,
        response: GetResult,
        mut file: DownloadFile,
        budget: &mut DownloadBudget,
    ) -> Result<(), Failure> {
        let mut parts = response.into_stream();
        let received = async {
            while let Some(part) = parts.next().await {
                let part = part.map_err(|error| self.failure(&error))?;
                budget.spend(part.len() as u64)?;
                file.write(&part).await?;
            }
            Ok(())
        };
        let result = received.await;
        file.finish(result)
    }

    /// Downloads an object to [`DOWNLOAD`]. Returns false if it does not exist.
    async fn download(&self, key: &Key, options: GetOptions, budget: &mut DownloadBudget) -> Result<bool, Failure> {
        let response = match self.store.get_opts(key, options).await {
            Ok(response) => response,
            Err(object_store::Error::NotFound { .. }) => return Ok(false),
            Err(error) => return Err(self.failure(&error)),
        };
        // The objects of a directory share the file, so only the source's own can be resumed.
        let file = DownloadFile::open(self.spec, 0, response.meta.e_tag.clone().filter(|_| key == self.key))?;
        self.receive(response, file, budget).await.map(|()| true)
    }

    /// Downloads all objects below the key to [`OUT`]. Returns false if there are none.
    async fn download_directory(&self) -> Result<bool, Failure> {
        let out = Dir::open(Path::new(OUT)).map_err(Failure::local("cannot open the output directory"))?;
        let mut tree = TreeWriter::new(&out, UnpackBudget::new(&self.spec.limits));
        let mut budget = DownloadBudget::new(self.spec);
        let mut found = false;
        let mut listing = self.store.list(Some(self.key));
        while let Some(entry) = listing.next().await {
            let key = entry.map_err(|error| self.failure(&error))?.location;
            let Some(parts) = key.prefix_match(self.key) else { continue };
            let name = parts.map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join("/");
            // Through a file, because the tree writer is synchronous and objects may not fit into memory. An object may
            // be deleted after it was listed.
            if name.is_empty() || !self.download(&key, GetOptions::default(), &mut budget).await? {
                continue;
            }
            found = true;
            let mut content = File::open(DOWNLOAD).map_err(Failure::local("cannot read the download"))?;
            drop(tree.file(OsStr::new(&name), 0o644, &mut content)?);
        }
        Ok(found)
    }

    fn failure(&self, error: &object_store::Error) -> Failure {
        use object_store::Error;
        let message = ErrorChain(error).to_string();
        let kind = match error {
            Error::NotFound { .. } | Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                FailureKind::Fetch
            }
            _ if PERMANENT.iter().any(|text| message.contains(text)) => FailureKind::Fetch,
            _ => FailureKind::Transient,
        };
        let message =
            service_error(&message).unwrap_or_else(|| message.chars().filter(|c| !c.is_control()).take(500).collect());
        let hint = match (kind, is_anonymous(self.spec)) {
            (FailureKind::Fetch, true) => NO_CREDENTIALS,
            _ => "",
        };
        Failure::new(kind, format!("{message}{hint}"))
    }
}

const NO_CREDENTIALS: &str = "; no credentials are configured, and the instance's own role is never used: set the artifact's options \
                              aws_access_key_id and aws_access_key_secret, or list AWS_ACCESS_KEY_ID and \
                              AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, in `set_environment_variables` of the client's \
                              `artifact` block";

/// Parts of error messages for statuses that no retry can change.
const PERMANENT: [&str; 4] = ["status code: 400", "status code: 401", "status code: 403", "status code: 404"];

/// Code and message from the XML body of an S3 error.
fn service_error(text: &str) -> Option<String> {
    let part = |tag: &str| {
        let (_, rest) = text.split_once(&format!("<{tag}>"))?;
        rest.split_once(&format!("</{tag}>")).map(|(inner, _)| inner)
    };
    let code = part("Code")?;
    let message = part("Message")?;
    Some(format!("the service answered {code}: {message}").chars().filter(|c| !c.is_control()).take(500).collect())
}

/// Remaining bytes of the download limit (`http_max_size`); `None` is unlimited.
struct DownloadBudget {
    bytes: Option<u64>,
    limit: u64,
}

impl DownloadBudget {
    fn new(spec: &FetchSpec) -> Self {
        let limit = spec.limits.download_bytes;
        Self { bytes: (limit > 0).then_some(limit), limit }
    }

    fn spend(&mut self, count: u64) -> Result<(), Failure> {
        let Some(bytes) = &mut self.bytes else { return Ok(()) };
        *bytes = bytes.checked_sub(count).ok_or_else(|| download_too_large(self.limit))?;
        Ok(())
    }
}

fn build_store(spec: &FetchSpec, s3: &S3Location) -> Result<AmazonS3, Failure> {
    let client = ClientOptions::new()
        .with_allow_http(true)
        .with_allow_invalid_certificates(spec.insecure)
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_read_timeout(spec.limits.silence.unwrap_or(spec.limits.s3_timeout))
        .with_timeout(spec.limits.s3_timeout);
    // `with_retries` retries.
    let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(&s3.bucket)
        .with_region(&s3.region)
        .with_client_options(client)
        .with_retry(retry);
    builder = match &s3.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint).with_virtual_hosted_style_request(false),
        // Amazon's wildcard certificate covers one DNS label, so bucket names with dots go into the path.
        None => builder.with_virtual_hosted_style_request(!s3.bucket.contains('.')),
    };
    if let Some(credentials) = &s3.credentials {
        builder = builder.with_access_key_id(&credentials.id).with_secret_access_key(&credentials.secret);
        if let Some(token) = &credentials.token {
            builder = builder.with_token(token);
        }
    }
    builder = builder.with_skip_signature(is_anonymous(spec));
    builder.build().map_err(|error| Failure::new(FailureKind::Malformed, ErrorChain(&error).to_string()))
}

/// Whether neither the source nor the inherited environment has credentials. The request is not signed then.
fn is_anonymous(spec: &FetchSpec) -> bool {
    const SOURCES: [&str; 4] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    ];
    let given = match &spec.source.place {
        crate::source::Location::S3(s3) => s3.credentials.is_some(),
        _other => false,
    };
    !given && SOURCES.iter().all(|name| std::env::var_os(name).is_none())
}
