//! Parser for S3 sources.

use percent_encoding::percent_decode_str;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::options::SourceOptions;
use crate::aws::AwsKeys;

/// An object of a bucket, or all objects below a prefix.
#[derive(Serialize, Deserialize)]
pub(crate) struct S3Location {
    pub(crate) bucket: String,
    /// Object key or prefix, without leading and trailing slashes.
    pub(crate) key: String,
    pub(crate) region: String,
    /// URL of an S3-compatible service; `None` for Amazon.
    pub(crate) endpoint: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) credentials: Option<AwsKeys>,
}

const DEFAULT_REGION: &str = "us-east-1";

/// Whether a host belongs to Amazon S3.
pub(super) fn is_amazon(host: &str) -> bool {
    amazon_host(host).is_some()
}

/// Bucket and region in the name of an Amazon S3 host; `None` for other hosts.
fn amazon_host(host: &str) -> Option<(Option<&str>, Option<&str>)> {
    let front = host.strip_suffix(".amazonaws.com").or_else(|| host.strip_suffix(".amazonaws.com.cn"))?;
    let service = |text: &str| text == "s3" || text.starts_with("s3-") || text.starts_with("s3.");
    let (bucket, rest) = if service(front) {
        (None, front)
    } else {
        let at = front.match_indices('.').map(|(at, _)| at).find(|at| service(&front[at + 1..]))?;
        (Some(&front[..at]), &front[at + 1..])
    };
    let region = rest.get(3..).map(|region| region.strip_prefix("dualstack.").unwrap_or(region));
    Some((bucket, region))
}

impl S3Location {
    /// Parses a URL and takes the S3 options.
    pub(super) fn parse(url: &Url, options: &mut SourceOptions) -> Result<Self, String> {
        let host = url.host_str().unwrap_or_default();
        let path = percent_decode_str(url.path()).decode_utf8().map_err(|_| "the key is not UTF-8")?;
        let path = path.trim_matches('/');
        let (bucket, key, region, endpoint) = if url.scheme() == "s3" {
            (host, path, None, None)
        } else {
            match amazon_host(host) {
                Some((Some(bucket), region)) => (bucket, path, region, None),
                Some((None, region)) => {
                    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
                    (bucket, key, region, None)
                }
                None => {
                    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
                    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
                    (bucket, key, None, Some(format!("{}://{host}{port}", url.scheme())))
                }
            }
        };
        if !matches!(url.scheme(), "s3" | "http" | "https") || bucket.is_empty() {
            return Err("the source has no bucket: write s3::https://s3.amazonaws.com/<bucket>/<key>".into());
        }
        if key.split('/').any(|part| matches!(part, "." | "..")) {
            return Err("the key must not have . or .. components".into());
        }
        let mut option = |name: &str| options.take(name).filter(|value| !value.is_empty());
        let id = option("aws_access_key_id");
        let secret = option("aws_access_key_secret");
        let token = option("aws_access_token");
        let credentials = match (id, secret) {
            (Some(id), Some(secret)) => Some(AwsKeys { id, secret, token }),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => {
                return Err("aws_access_key_id and aws_access_key_secret must be set together".into());
            }
        };
        if option("aws_profile").is_some() {
            return Err(
                "the option aws_profile is not supported: set aws_access_key_id and aws_access_key_secret".into()
            );
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            region: option("region").or_else(|| region.map(str::to_owned)).unwrap_or_else(|| DEFAULT_REGION.into()),
            endpoint,
            version: option("version"),
            credentials,
        })
    }
}
