//! The headers of an entry in tar's format, with our own keys among its PAX records.
//!
//! The headers are written here, because the library's builder takes a file's size for fixed, and ends an archive even
//! after a failure.

use std::io::{self, Read, Write};
use std::ops::Range;

use tar::{Entry, EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use super::attributes::Attributes;
use super::manifest::Stamp;

pub(super) const BLOCK: u64 = 512;
const ZEROS: [u8; 512] = [0; 512];

const XATTR: &str = "SCHILY.xattr.";
/// Key for extended attributes whose name and value are in hex, because they have a line break, at which the library's
/// reader would stop.
const BINARY_XATTR: &str = "ORCH.xattr.";
const STAMP: &str = "ORCH.stamp";
const UNSURE: &str = "ORCH.unsure";
const UNCHANGED: &str = "ORCH.unchanged";
const FAILURE: &str = "ORCH.failure";

/// The extra facts about an entry in a copy between nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct CopyNote {
    pub(super) stamp: Option<Stamp>,
    /// The file may change again without a new stamp.
    pub(super) is_unsure: bool,
    /// The other node has the content, so it is left out.
    pub(super) is_unchanged: bool,
    /// The sender has given up for this reason, and the entry is no file.
    pub(super) failure: Option<String>,
}

/// An entry without its data.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) kind: EntryType,
    pub(super) path: &'a [u8],
    pub(super) attributes: &'a Attributes,
    pub(super) note: &'a CopyNote,
    /// The target of a link.
    pub(super) link: &'a [u8],
    pub(super) device: u64,
    /// Size of a file, including its holes.
    pub(super) size: u64,
    /// The parts of the file that follow the headers.
    pub(super) extents: &'a [Range<u64>],
}

impl Record<'_> {
    /// Returns the number of bytes of data that have to follow.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<u64> {
        let Attributes { mode, uid, gid, mtime, .. } = *self.attributes;
        extension(out, Header::new_ustar(), EntryType::XHeader, &self.pax())?;
        let mut header = Header::new_gnu();
        put_name(out, &mut header.as_old_mut().name, EntryType::GNULongName, self.path)?;
        put_name(out, &mut header.as_old_mut().linkname, EntryType::GNULongLink, self.link)?;
        let stored = self.extents.iter().map(|extent| extent.end - extent.start).sum();
        let is_sparse = stored < self.size;
        header.set_entry_type(if is_sparse { EntryType::GNUSparse } else { self.kind });
        header.set_size(stored);
        header.set_mode(mode);
        header.set_uid(uid.into());
        header.set_gid(gid.into());
        header.set_mtime(u64::try_from(mtime.0).unwrap_or(0));
        header.set_device_major(rustix::fs::major(self.device))?;
        header.set_device_minor(rustix::fs::minor(self.device))?;
        // An empty extent at the end tells the size.
        let end = (self.extents.last().map(|last| last.end) != Some(self.size)).then_some(self.size..self.size);
        let mut map = self.extents.iter().cloned().chain(end).filter(|_| is_sparse).peekable();
        if let Some(gnu) = header.as_gnu_mut().filter(|_| is_sparse) {
            fill(&mut gnu.sparse, &mut map);
            gnu.set_real_size(self.size);
            gnu.set_is_extended(map.peek().is_some());
        }
        header.set_cksum();
        out.write_all(header.as_bytes())?;
        while map.peek().is_some() {
            let mut more = GnuExtSparseHeader::new();
            fill(more.sparse_mut(), &mut map);
            more.set_is_extended(map.peek().is_some());
            out.write_all(more.as_bytes())?;
        }
        Ok(stored)
    }

    fn pax(&self) -> Vec<u8> {
        let mut all = Vec::new();
        let mut put = |key: &str, value: &[u8]| {
            // The length includes its own digits.
            let rest = key.len() + value.len() + 3;
            let length = rest + (rest + rest.to_string().len()).to_string().len();
            all.extend([format!("{length} {key}=").as_bytes(), value, b"\n"].concat());
        };
        let (seconds, nanos) = self.attributes.mtime;
        if nanos != 0 || seconds < 0 {
            put("mtime", format!("{seconds}.{nanos:09}").as_bytes());
        }
        for (name, value) in &self.attributes.xattrs {
            match str::from_utf8(name).ok().filter(|name| !name.contains(['=', '\n']) && !value.contains(&b'\n')) {
                Some(name) => put(&format!("{XATTR}{name}"), value),
                None => put(&format!("{BINARY_XATTR}{}", hex::encode(name)), hex::encode(value).as_bytes()),
            }
        }
        let CopyNote { stamp, is_unsure, is_unchanged, failure } = self.note;
        stamp.iter().for_each(|stamp| put(STAMP, hex::encode(stamp).as_bytes()));
        failure.iter().for_each(|text| put(FAILURE, text.replace('\n', " ").as_bytes()));
        [(UNSURE, is_unsure), (UNCHANGED, is_unchanged)]
            .iter()
            .filter(|(_, is)| **is)
            .for_each(|(key, _)| put(key, b"1"));
        all
    }
}

fn fill(slots: &mut [GnuSparseHeader], map: &mut dyn Iterator<Item = Range<u64>>) {
    for (slot, extent) in slots.iter_mut().zip(map) {
        slot.set_offset(extent.start);
        slot.set_length(extent.end - extent.start);
    }
}

fn put_name(out: &mut dyn Write, field: &mut [u8; 100], long: EntryType, name: &[u8]) -> io::Result<()> {
    field.iter_mut().zip(name).for_each(|(slot, byte)| *slot = *byte);
    if name.len() < field.len() { Ok(()) } else { extension(out, Header::new_gnu(), long, &[name, &[0]].concat()) }
}

/// Writes an entry that describes the next entry, unless `data` is empty.
pub(super) fn extension(out: &mut dyn Write, mut header: Header, kind: EntryType, data: &[u8]) -> io::Result<()> {
    if data.is_empty() {
        return Ok(());
    }
    header.set_path("@Header")?;
    header.set_entry_type(kind);
    header.set_size(data.len() as u64);
    header.set_cksum();
    out.write_all(header.as_bytes())?;
    out.write_all(data)?;
    pad(out, data.len() as u64)
}

/// Fills the last block of `written` bytes.
pub(super) fn pad(out: &mut dyn Write, written: u64) -> io::Result<()> {
    io::copy(&mut ZEROS.take(written.next_multiple_of(BLOCK) - written), out).map(drop)
}

pub(super) fn write_end(out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&[ZEROS, ZEROS].concat())
}

pub(super) fn read(entry: &mut Entry<'_, &mut dyn Read>) -> io::Result<(Attributes, CopyNote)> {
    let header = entry.header();
    let id = |id: io::Result<u64>| u32::try_from(id?).map_err(|_| io::Error::other("an owner's ID is too large"));
    let mtime = (header.mtime().ok().and_then(|seconds| seconds.try_into().ok()).unwrap_or(0), 0);
    let mode = header.mode()? & 0o7777;
    let uid = id(header.uid())?;
    let gid = id(header.gid())?;
    let mut attributes = Attributes { mode, uid, gid, mtime, ..Attributes::default() };
    let mut note = CopyNote::default();
    for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
        let key = record.key().unwrap_or_default();
        let value = record.value_bytes();
        match key {
            "mtime" => attributes.mtime = record.value().ok().and_then(parse_time).unwrap_or(mtime),
            STAMP => note.stamp = hex::decode(value).ok().and_then(|bytes| bytes.try_into().ok()),
            UNSURE => note.is_unsure = true,
            UNCHANGED => note.is_unchanged = true,
            FAILURE => note.failure = Some(String::from_utf8_lossy(value).into_owned()),
            _ if let Some(name) = key.strip_prefix(XATTR) => drop(attributes.xattrs.insert(name.into(), value.into())),
            _ if let Some(name) = key.strip_prefix(BINARY_XATTR) => {
                attributes.xattrs.extend(hex::decode(name).ok().zip(hex::decode(value).ok()));
            }
            // The file would get its map of holes as content.
            _ if key.starts_with("GNU.sparse.") => {
                return Err(io::Error::other(
                    "it has a sparse file in the PAX format: create it with `tar --format=gnu`",
                ));
            }
            _ => {}
        }
    }
    Ok((attributes, note))
}

fn parse_time(text: &str) -> Option<(i64, i64)> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    Some((seconds.parse().ok()?, format!("{fraction:0<9.9}").parse::<u32>().ok()?.into()))
}
