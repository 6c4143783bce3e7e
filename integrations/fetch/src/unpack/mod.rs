//! Unpacks archives into a directory: enforces limits and rejects entries that lead out of the directory.

mod budget;
mod sparse;
mod tarball;
mod tree;
mod zipped;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufReader, Read};

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use lzma_rust2::XzReader;
use serde::{Deserialize, Serialize};

pub(crate) use budget::UnpackBudget;
pub(crate) use tree::{MAX_DEPTH, TreeWriter, link_stays_inside};

use crate::config::Limits;
use crate::dir::Dir;
use crate::failure::Failure;

/// Archive and compression formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Archive {
    Tar,
    TarGz,
    TarBz2,
    TarXz,
    TarZst,
    Zip,
    Gz,
    Bz2,
    Xz,
    Zst,
}

/// File extensions, which are also the values of the option `archive`. `tar.gz` must precede `gz`, and so on.
///
/// Files in formats that map to `None` cannot be unpacked and are kept as they are.
const EXTENSIONS: [(&str, Option<Archive>); 17] = [
    ("tar.gz", Some(Archive::TarGz)),
    ("tar.xz", Some(Archive::TarXz)),
    ("tar.zst", Some(Archive::TarZst)),
    ("tar.bz2", Some(Archive::TarBz2)),
    ("tgz", Some(Archive::TarGz)),
    ("txz", Some(Archive::TarXz)),
    ("tzst", Some(Archive::TarZst)),
    ("tbz2", Some(Archive::TarBz2)),
    ("tbz", Some(Archive::TarBz2)),
    ("tar", Some(Archive::Tar)),
    ("zip", Some(Archive::Zip)),
    ("gz", Some(Archive::Gz)),
    ("xz", Some(Archive::Xz)),
    ("zst", Some(Archive::Zst)),
    ("bz2", Some(Archive::Bz2)),
    ("rar", None),
    ("7z", None),
];

/// Memory limit for xz. The largest preset needs 65 MiB; a crafted archive could ask for 4 GiB.
const XZ_MEMORY_KIB: u32 = 256 * 1024;
/// Memory limit for zstd: 128 MiB, the largest window without `--long`.
const ZSTD_WINDOW_LOG: u32 = 27;

impl Archive {
    /// The format to unpack a file of this name with: from the option `archive`, or else from the file extension.
    pub(crate) fn choose(option: Option<&str>, name: &str) -> Result<Option<Self>, String> {
        match option.unwrap_or_default() {
            "" | "true" | "1" | "t" => {}
            "false" | "0" | "f" | "no" => return Ok(None),
            kind => {
                let known = EXTENSIONS.iter().find(|(ending, _)| *ending == kind).and_then(|(_, archive)| *archive);
                return known
                    .map(Some)
                    .ok_or_else(|| format!("archive = {kind:?} is not supported: use {SUPPORTED}, or false"));
            }
        }
        let name = name.to_ascii_lowercase();
        let has_extension = |extension: &str| name.strip_suffix(extension).is_some_and(|front| front.ends_with('.'));
        Ok(EXTENSIONS.iter().find(|(extension, _)| has_extension(extension)).and_then(|(_, archive)| *archive))
    }

    /// Whether the format holds a tree of files, and not a single compressed file.
    pub(crate) fn is_tree(self) -> bool {
        match self {
            Self::Tar | Self::TarGz | Self::TarBz2 | Self::TarXz | Self::TarZst | Self::Zip => true,
            Self::Gz | Self::Bz2 | Self::Xz | Self::Zst => false,
        }
    }

    /// Name of the file that a single compressed file unpacks to.
    pub(crate) fn unpacked_name(self, name: &str) -> String {
        match name.rsplit_once('.') {
            Some((front, ending))
                if !front.is_empty() && EXTENSIONS.iter().any(|(text, _)| ending.eq_ignore_ascii_case(text)) =>
            {
                front.to_owned()
            }
            _ => name.to_owned(),
        }
    }
}

const SUPPORTED: &str = "tar, tar.gz, tar.bz2, tar.xz, tar.zst, zip, gz, bz2, xz or zst";

/// Unpacks `packed` into the directory `into`. A single compressed file becomes the file `name`.
pub(crate) fn unpack(archive: Archive, packed: File, into: &Dir, name: &str, limits: &Limits) -> Result<(), Failure> {
    let mut tree = TreeWriter::new(into, UnpackBudget::new(limits));
    let packed = BufReader::with_capacity(128 * 1024, packed);
    match archive {
        Archive::Tar => tarball::unpack(packed, &mut tree),
        Archive::TarGz => tarball::unpack(MultiGzDecoder::new(packed), &mut tree),
        Archive::TarBz2 => tarball::unpack(MultiBzDecoder::new(packed), &mut tree),
        Archive::TarXz => tarball::unpack(xz_reader(packed), &mut tree),
        Archive::TarZst => tarball::unpack(zstd_reader(packed)?, &mut tree),
        Archive::Zip => zipped::unpack(packed, &mut tree),
        Archive::Gz => single_file(MultiGzDecoder::new(packed), name, &mut tree),
        Archive::Bz2 => single_file(MultiBzDecoder::new(packed), name, &mut tree),
        Archive::Xz => single_file(xz_reader(packed), name, &mut tree),
        Archive::Zst => single_file(zstd_reader(packed)?, name, &mut tree),
    }
}

fn single_file(mut content: impl Read, name: &str, tree: &mut TreeWriter<'_>) -> Result<(), Failure> {
    tree.file(OsStr::new(name), 0o644, &mut content).map(drop)
}

fn xz_reader<R: Read>(packed: R) -> XzReader<R> {
    XzReader::new_mem_limit(packed, true, XZ_MEMORY_KIB)
}

fn zstd_reader(packed: BufReader<File>) -> Result<impl Read, Failure> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(packed).map_err(Failure::local("cannot start zstd"))?;
    decoder.window_log_max(ZSTD_WINDOW_LOG).map_err(Failure::local("cannot limit zstd"))?;
    Ok(decoder)
}

#[cfg(test)]
mod tests;
