//! Verifies the checksum of a downloaded file.

use std::fs::File;
use std::io;

use md5::Md5;
use orch_host::checksum::hex_digest;
use sha1::Sha1;
use sha2::{Sha256, Sha512};

use super::retry::with_retries;
use super::{DOWNLOAD, http};
use crate::failure::{Failure, FailureKind};
use crate::protocol::FetchSpec;
use crate::redact::redacted;
use crate::source::{Checksum, HexDigest, from_listing};

pub(super) async fn verify(spec: &FetchSpec, checksum: &Checksum) -> Result<(), Failure> {
    let expected = match checksum {
        Checksum::Digest(digest) => digest.clone(),
        Checksum::Listed { url } => {
            let listing = with_retries(spec, || http::download_text(spec, url)).await;
            let listing = listing.map_err(|failure| Failure {
                reason: format!("cannot fetch the checksum file {}: {}", redacted(url), failure.reason),
                ..failure
            })?;
            let name = &spec.source.filename;
            from_listing(&listing, name).ok_or_else(|| {
                let reason = format!("the checksum file {} does not list {name:?}", redacted(url));
                Failure::new(FailureKind::Checksum, reason)
            })?
        }
    };
    let actual = download_digest(&expected).map_err(Failure::local("cannot read the download"))?;
    if actual == expected.hex() {
        return Ok(());
    }
    let reason = format!("its {} is {actual} instead of {}", expected.kind(), expected.hex());
    Err(Failure::new(FailureKind::Checksum, reason))
}

fn download_digest(expected: &HexDigest) -> io::Result<String> {
    let mut file = File::open(DOWNLOAD)?;
    match expected.kind() {
        "md5" => hex_digest::<Md5>(&mut file),
        "sha1" => hex_digest::<Sha1>(&mut file),
        "sha256" => hex_digest::<Sha256>(&mut file),
        _ => hex_digest::<Sha512>(&mut file),
    }
}
