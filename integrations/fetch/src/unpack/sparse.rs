//! Sparse files in tar archives of the PAX format, which the `tar` crate does not expand.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStringExt;

use tar::PaxExtensions;

use crate::failure::Failure;

const BLOCK: usize = 512;
/// Limit against crafted archives: the map of a sparse file is held in memory.
const MAX_PIECES: usize = 1 << 20;

/// The `GNU.sparse.*` records of a file.
#[derive(Debug, Default)]
pub(super) struct SparseHeader {
    /// The real file name. The ordinary header holds a placeholder.
    pub(super) name: Option<OsString>,
    size: u64,
    /// Alternating offsets and lengths of the data pieces; empty if the map precedes the content.
    numbers: Vec<u64>,
    map_precedes_content: bool,
}

impl SparseHeader {
    /// Parses the extended header; `None` if the file is not sparse.
    pub(super) fn read(extensions: PaxExtensions<'_>) -> Result<Option<Self>, Failure> {
        let mut header = Self::default();
        let mut found = false;
        for extension in extensions.flatten() {
            let Some(key) = extension.key().ok().and_then(|key| key.strip_prefix("GNU.sparse.")) else { continue };
            found = true;
            let value = extension.value_bytes();
            match key {
                "name" => header.name = Some(OsString::from_vec(value.to_vec())),
                "size" | "realsize" => header.size = number(value)?,
                // Format 0.0 has one record per number, 0.1 one record for all, 1.0 stores them before the content.
                "offset" | "numbytes" => header.numbers.push(number(value)?),
                "map" if !value.is_empty() => {
                    header.numbers = value.split(|byte| *byte == b',').map(number).collect::<Result<_, _>>()?;
                }
                "major" => header.map_precedes_content = value == b"1",
                _ => {}
            }
        }
        Ok(found.then_some(header))
    }

    /// Reader for the whole content of the file, with zeros for the holes.
    pub(super) fn content<R: Read>(self, mut packed: R) -> Result<SparseReader<R>, Failure> {
        let numbers = if self.map_precedes_content { read_map(&mut packed)? } else { self.numbers };
        let (pairs, rest) = numbers.as_chunks::<2>();
        let mut end = 0;
        for [offset, length] in pairs {
            let next = offset.checked_add(*length).filter(|next| *offset >= end && *next <= self.size);
            end = next.ok_or_else(damaged)?;
        }
        if !rest.is_empty() {
            return Err(damaged());
        }
        let pieces = pairs.iter().map(|[offset, length]| (*offset, *length)).collect();
        Ok(SparseReader { packed, pieces, size: self.size, at: 0 })
    }
}

/// Reads the map of format 1.0: the number of pieces, then offset and length of each, one number per line, padded to a
/// multiple of [`BLOCK`].
fn read_map(packed: &mut impl Read) -> Result<Vec<u64>, Failure> {
    let mut numbers = Vec::new();
    let mut line = Vec::new();
    let mut wanted = 1;
    while numbers.len() < wanted {
        let mut block = [0; BLOCK];
        packed.read_exact(&mut block).map_err(|_| damaged())?;
        for byte in block {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }
            numbers.push(number(&line)?);
            line.clear();
            if numbers.len() == 1 {
                let pieces = usize::try_from(numbers[0]).ok().filter(|pieces| *pieces <= MAX_PIECES);
                wanted = 1 + 2 * pieces.ok_or_else(damaged)?;
            }
            if numbers.len() == wanted {
                break;
            }
        }
    }
    numbers.remove(0);
    Ok(numbers)
}

fn number(text: &[u8]) -> Result<u64, Failure> {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(damaged)
}

fn damaged() -> Failure {
    Failure::content("the archive has an invalid sparse file")
}

/// Expands a sparse file.
#[derive(Debug)]
pub(super) struct SparseReader<R> {
    /// The data pieces, without the holes between them.
    packed: R,
    /// Offset and length of the remaining pieces.
    pieces: VecDeque<(u64, u64)>,
    size: u64,
    at: u64,
}

impl<R: Read> Read for SparseReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.pieces.front().is_some_and(|(offset, length)| offset + length <= self.at) {
            self.pieces.pop_front();
        }
        let room = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX).min(buffer.len());
        let count = match self.pieces.front() {
            Some((offset, length)) if *offset <= self.at => {
                let most = room(offset + length - self.at);
                let count = self.packed.read(&mut buffer[..most])?;
                if count == 0 && most > 0 {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                count
            }
            next => {
                let count = room(next.map_or(self.size, |(offset, _)| *offset) - self.at);
                buffer[..count].fill(0);
                count
            }
        };
        self.at += count as u64;
        Ok(count)
    }
}
