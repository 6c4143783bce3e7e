//! Decodes `Content-Encoding: gzip`, as Go's HTTP client does.
//!
//! Not left to reqwest, because many servers set the header for `.tar.gz` files, too, which must stay archives.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use reqwest::header::{CONTENT_ENCODING, HeaderMap};

use super::{DOWNLOAD, download_too_large};
use crate::failure::Failure;

const DECODED: &str = "decoded";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Whether the response has a `Content-Encoding` of gzip.
pub(super) fn is_gzip(headers: &HeaderMap) -> bool {
    let encoding = headers.get(CONTENT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    matches!(encoding.trim().to_ascii_lowercase().as_str(), "gzip" | "x-gzip")
}

/// Decompresses [`DOWNLOAD`] in place, up to `limit` bytes; 0 is unlimited. `name` is the name of the file.
pub(super) fn decode_download(name: &str, limit: u64) -> Result<(), Failure> {
    let packed = File::open(DOWNLOAD).map_err(Failure::local("cannot open the download"))?;
    let mut decoded = File::create(DECODED).map_err(Failure::local("cannot create a file"))?;
    let max = if limit == 0 { u64::MAX } else { limit };
    let mut content = MultiGzDecoder::new(BufReader::new(packed)).take(max.saturating_add(1));
    let length = io::copy(&mut content, &mut decoded).map_err(damaged)?;
    if length > max {
        return Err(download_too_large(limit));
    }
    let name = name.to_ascii_lowercase();
    // If the header described the archive itself, the decompressed file is no gzip file any more, and is dropped.
    let is_archive = [".gz", ".tgz"].iter().any(|ending| name.ends_with(ending)) && !is_gzip_file(DECODED)?;
    let replaced = if is_archive { fs::remove_file(DECODED) } else { fs::rename(DECODED, DOWNLOAD) };
    replaced.map_err(Failure::local("cannot replace the download"))
}

/// Decompresses a short text.
pub(super) fn decode_text(packed: &[u8], limit: u64) -> Result<Vec<u8>, Failure> {
    let mut text = Vec::new();
    MultiGzDecoder::new(packed).take(limit).read_to_end(&mut text).map_err(damaged)?;
    Ok(text)
}

fn damaged(error: io::Error) -> Failure {
    Failure::content(format!("its Content-Encoding is damaged ({error})"))
}

fn is_gzip_file(path: &str) -> Result<bool, Failure> {
    let mut start = Vec::new();
    let file = File::open(path).map_err(Failure::local("cannot open the download"))?;
    file.take(2).read_to_end(&mut start).map_err(Failure::local("cannot read the download"))?;
    Ok(start == GZIP_MAGIC)
}
