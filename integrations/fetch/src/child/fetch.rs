//! Downloads a source, verifies its checksum and unpacks it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;

use glob::Pattern;

use super::retry::{with_retries, with_timeout};
use super::{DOWNLOAD, Fetched, checksum, git, http, local, s3};
use crate::dir::{Dir, FileKind};
use crate::failure::{Failure, FailureKind};
use crate::protocol::{FetchOutput, FetchSpec, OUT};
use crate::request::Mode;
use crate::source::Location;
use crate::unpack;

pub(super) async fn fetch(spec: &FetchSpec) -> Result<FetchOutput, Failure> {
    let fetched = match &spec.source.place {
        Location::Http { url } => {
            with_retries(spec, || http::download(spec, url)).await?;
            Fetched::File
        }
        Location::Git(git) => {
            with_timeout(spec.limits.git_timeout, with_retries(spec, || git::fetch(spec, git))).await?;
            Fetched::Tree
        }
        Location::S3(s3) => with_timeout(spec.limits.s3_timeout, with_retries(spec, || s3::fetch(spec, s3))).await?,
        Location::File { path } => local::fetch(spec, path)?,
    };
    match fetched {
        Fetched::File => {
            if let Some(checksum) = &spec.source.checksum {
                checksum::verify(spec, checksum).await?;
            }
            file_output(spec)
        }
        Fetched::Tree if spec.source.checksum.is_some() => {
            Err(Failure::new(FailureKind::Malformed, "a directory has no checksum"))
        }
        Fetched::Tree if spec.mode == Mode::File && spec.source.subdirectory.is_none() => {
            Err(Failure::new(FailureKind::Malformed, "it is a directory, but mode is \"file\""))
        }
        Fetched::Tree => tree_output(spec),
    }
}

/// Moves the downloaded file to the output directory, or unpacks it there.
fn file_output(spec: &FetchSpec) -> Result<FetchOutput, Failure> {
    let name = match spec.source.filename.as_str() {
        "" => DOWNLOAD,
        name => name,
    };
    let Some(archive) = spec.source.archive else {
        if spec.source.subdirectory.is_some() {
            return Err(Failure::new(FailureKind::Malformed, "it is a single file, which has no subdirectory"));
        }
        if spec.mode == Mode::Dir {
            return Err(Failure::new(FailureKind::Malformed, "it is a single file, but mode is \"dir\""));
        }
        fs::rename(DOWNLOAD, Path::new(OUT).join(name)).map_err(Failure::local("cannot move the download"))?;
        return Ok(FetchOutput::File { path: name.to_owned() });
    };
    let packed = File::open(DOWNLOAD).map_err(Failure::local("cannot open the download"))?;
    let out = Dir::open(Path::new(OUT)).map_err(Failure::local("cannot open the output directory"))?;
    let name = archive.unpacked_name(name);
    unpack::unpack(archive, packed, &out, &name, &spec.limits)?;
    fs::remove_file(DOWNLOAD).map_err(Failure::local("cannot remove the unpacked archive"))?;
    if archive.is_tree() { tree_output(spec) } else { Ok(FetchOutput::File { path: name }) }
}

/// Selects the requested part of the output directory and checks that it fits the mode.
fn tree_output(spec: &FetchSpec) -> Result<FetchOutput, Failure> {
    let out = Dir::open(Path::new(OUT)).map_err(Failure::local("cannot open the output directory"))?;
    let (path, kind) = match &spec.source.subdirectory {
        None => (String::new(), FileKind::Dir),
        Some(wanted) => resolve_subdirectory(out, wanted)?,
    };
    match (kind, spec.mode) {
        (FileKind::File, Mode::Any | Mode::File) => Ok(FetchOutput::File { path }),
        (FileKind::Dir, Mode::Any | Mode::Dir) => Ok(FetchOutput::Tree { path }),
        (FileKind::Dir, Mode::File) => only_file(&path).map(|path| FetchOutput::File { path }),
        (FileKind::File, Mode::Dir) => Err(Failure::content(format!("its {path:?} is a file, but mode is \"dir\""))),
        (FileKind::Link | FileKind::Other, _) => {
            Err(Failure::content(format!("its {path:?} is neither a directory nor a file")))
        }
    }
}

/// Finds the requested path in the output. Its components may be patterns (`*`, `?`, `[a-z]`) that match exactly one
/// name.
fn resolve_subdirectory(out: Dir, wanted: &str) -> Result<(String, FileKind), Failure> {
    let missing = |part: &str| Failure::fetch(format!("it has no {wanted:?}: {part:?} does not exist"));
    let local = |error| Failure::local("cannot read the output directory")(error);
    let mut at = out;
    let mut found = Vec::new();
    let mut kind = FileKind::Dir;
    for part in wanted.split('/') {
        if kind != FileKind::Dir {
            return Err(missing(part));
        }
        let names = at.names().map_err(local)?;
        let pattern = Pattern::new(part).ok();
        let mut matching = names.iter().filter(|name| {
            let matches = |name| pattern.as_ref().is_some_and(|pattern| pattern.matches(name));
            name.as_os_str() == part || name.to_str().is_some_and(matches)
        });
        let name: OsString = match (matching.next(), matching.next()) {
            (Some(name), None) => name.clone(),
            (None, _) => return Err(missing(part)),
            (Some(_), Some(_)) => return Err(Failure::fetch(format!("several of its names match {part:?}"))),
        };
        kind = at.kind(&name).map_err(local)?.ok_or_else(|| missing(part))?;
        if kind == FileKind::Dir {
            at = at.open_dir(&name).map_err(local)?;
        }
        found.push(name.into_string().map_err(|_| missing(part))?);
    }
    Ok((found.join("/"), kind))
}

/// Path of the only file below a directory.
fn only_file(below: &str) -> Result<String, Failure> {
    let several = || Failure::content("mode \"file\" needs exactly one file");
    let mut at = below.to_owned();
    loop {
        let dir = Dir::open(&Path::new(OUT).join(&at)).map_err(Failure::local("cannot read the output directory"))?;
        let names = dir.names().map_err(Failure::local("cannot read the output directory"))?;
        let [name] = names.as_slice() else { return Err(several()) };
        let kind = dir.kind(name).map_err(Failure::local("cannot read the output directory"))?;
        let name = name.to_str().ok_or_else(several)?;
        at = if at.is_empty() { name.to_owned() } else { format!("{at}/{name}") };
        match kind {
            Some(FileKind::File) => return Ok(at),
            Some(FileKind::Dir) => {}
            Some(FileKind::Link | FileKind::Other) | None => return Err(several()),
        }
    }
}
