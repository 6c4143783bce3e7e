//! The file format of snapshots.
//!
//! A file begins with the magic `ORCHSNAP` and the rules that its reader must know (u16). A zstd stream of records
//! follows, each of them a tag (u8), a length (u32) and a model document of that length. Integers are little endian.
//! The last record has the number of records before it and the CRC-32 of their bytes, to detect truncated and altered
//! files.

use std::io::{self, Read, Write};

use orch_model::document;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::rules::RULES;
pub(crate) use crate::table_list::RecordTag;

const MAGIC: &[u8; 8] = b"ORCHSNAP";

/// Maximum size of a record in bytes. A larger length in a file is a sign of damage.
const MAX_RECORD: usize = 64 << 20;

/// Failure to read or write a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the snapshot cannot be read or written")]
    Io(#[from] io::Error),
    /// The magic is missing.
    #[error("the file is not a snapshot of orch: it does not begin with ORCHSNAP")]
    NotASnapshot,
    /// Written by a newer release.
    #[error("the snapshot was written under rules {found}, this build knows rules up to {RULES}: run a newer orch")]
    NewerRules { found: u16 },
    /// The file is truncated or altered.
    #[error("the snapshot is damaged at record {record}: {what}")]
    Damaged {
        /// Position of the record, from 0.
        record: u64,
        /// Description of the damage.
        what: String,
    },
    /// A record cannot be encoded or decoded.
    #[error("record {record} of the snapshot cannot be encoded or decoded")]
    Document {
        /// Position of the record, from 0.
        record: u64,
        #[source]
        source: document::Error,
    },
}

#[derive(Debug, Serialize, Deserialize)]
struct EndRecord {
    records: u64,
    crc32: u32,
}

pub(crate) struct RecordWriter<'a> {
    out: zstd::Encoder<'static, &'a mut dyn Write>,
    buffer: Vec<u8>,
    records: u64,
    crc: crc32fast::Hasher,
}

impl<'a> RecordWriter<'a> {
    /// Writes the header.
    pub(crate) fn begin(out: &'a mut dyn Write, rules: u16) -> Result<Self, SnapshotError> {
        out.write_all(MAGIC)?;
        out.write_all(&rules.to_le_bytes())?;
        let mut encoder = zstd::Encoder::new(out, 1)?;
        encoder.include_checksum(true)?;
        Ok(Self { out: encoder, buffer: Vec::new(), records: 0, crc: crc32fast::Hasher::new() })
    }

    pub(crate) fn put<T: Serialize + ?Sized>(&mut self, tag: RecordTag, value: &T) -> Result<(), SnapshotError> {
        self.buffer.clear();
        document::encode_into(value, &mut self.buffer)
            .map_err(|source| SnapshotError::Document { record: self.records, source })?;
        let len = u32::try_from(self.buffer.len()).ok().filter(|len| *len as usize <= MAX_RECORD).ok_or_else(|| {
            SnapshotError::Damaged {
                record: self.records,
                what: format!("its length is {} bytes, the limit is {MAX_RECORD}", self.buffer.len()),
            }
        })?;
        if tag != RecordTag::End {
            self.crc.update(&[tag as u8]);
            self.crc.update(&self.buffer);
            self.records += 1;
        }
        self.out.write_all(&[tag as u8])?;
        self.out.write_all(&len.to_le_bytes())?;
        self.out.write_all(&self.buffer)?;
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<(), SnapshotError> {
        let end = EndRecord { records: self.records, crc32: self.crc.clone().finalize() };
        self.put(RecordTag::End, &end)?;
        self.out.finish()?.flush()?;
        Ok(())
    }
}

pub(crate) struct RecordReader<'a> {
    input: zstd::Decoder<'static, io::BufReader<&'a mut dyn Read>>,
    /// The current record.
    buffer: Vec<u8>,
    /// Number of records read so far.
    record: u64,
    crc: crc32fast::Hasher,
}

impl<'a> RecordReader<'a> {
    /// Reads and checks the header.
    pub(crate) fn begin(input: &'a mut dyn Read) -> Result<Self, SnapshotError> {
        let mut head = [0_u8; 10];
        input.read_exact(&mut head).map_err(|_| SnapshotError::NotASnapshot)?;
        let (magic, rules) = head.split_at(8);
        if magic != MAGIC {
            return Err(SnapshotError::NotASnapshot);
        }
        let rules = u16::from_le_bytes([rules[0], rules[1]]);
        if rules > RULES {
            return Err(SnapshotError::NewerRules { found: rules });
        }
        if rules == 0 {
            return Err(SnapshotError::Damaged { record: 0, what: "there are no rules 0".into() });
        }
        Ok(Self { input: zstd::Decoder::new(input)?, buffer: Vec::new(), record: 0, crc: crc32fast::Hasher::new() })
    }

    /// An error at the current record.
    pub(crate) fn damaged(&self, what: impl Into<String>) -> SnapshotError {
        SnapshotError::Damaged { record: self.record, what: what.into() }
    }

    /// Reads the next record; `None` at the end of the file, after checking the number of records and their checksum.
    pub(crate) fn next(&mut self) -> Result<Option<RecordTag>, SnapshotError> {
        let mut head = [0_u8; 5];
        self.fill(&mut head)?;
        let tag = RecordTag::from_byte(head[0]).ok_or_else(|| self.damaged(format!("unknown tag {}", head[0])))?;
        let len = u32::from_le_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if len > MAX_RECORD {
            return Err(self.damaged(format!("its length is {len} bytes, the limit is {MAX_RECORD}")));
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(len, 0);
        let filled = self.fill(&mut buffer);
        self.buffer = buffer;
        filled?;
        if tag == RecordTag::End {
            let end: EndRecord = self.document()?;
            if end.records != self.record || end.crc32 != self.crc.clone().finalize() {
                return Err(self.damaged("the checksum at the end does not match"));
            }
            let rest = self.input.read(&mut head);
            if rest.map_err(|error| self.damaged(format!("the end of the file is damaged ({error})")))? > 0 {
                return Err(self.damaged("there is data after the last record"));
            }
            return Ok(None);
        }
        self.crc.update(&[tag as u8]);
        self.crc.update(&self.buffer);
        self.record += 1;
        Ok(Some(tag))
    }

    fn fill(&mut self, into: &mut [u8]) -> Result<(), SnapshotError> {
        self.input.read_exact(into).map_err(|error| self.damaged(format!("the file is truncated or altered ({error})")))
    }

    /// Size of the current record.
    pub(crate) fn record_bytes(&self) -> u64 {
        self.buffer.len() as u64
    }

    /// Decodes the current record.
    pub(crate) fn document<T: DeserializeOwned>(&self) -> Result<T, SnapshotError> {
        document::decode_strict(&self.buffer).map_err(|source| SnapshotError::Document { record: self.record, source })
    }
}
