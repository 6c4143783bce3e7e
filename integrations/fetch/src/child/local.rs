//! Copies files and directories of the node, if the agent allows them as sources.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::{DOWNLOAD, Fetched, download_too_large};
use crate::dir::Dir;
use crate::failure::Failure;
use crate::protocol::{FetchSpec, OUT};
use crate::unpack::{TreeWriter, UnpackBudget};

pub(super) fn fetch(spec: &FetchSpec, path: &Path) -> Result<Fetched, Failure> {
    let copy_error = || Failure::local(format!("cannot copy {}", path.display()));
    let from = fs::metadata(path).map_err(|error| Failure::fetch(format!("cannot read it: {error}")))?;
    if from.is_dir() {
        let out = Dir::open(Path::new(OUT)).map_err(Failure::local("cannot open the output directory"))?;
        copy(path, Path::new(""), &mut TreeWriter::new(&out, UnpackBudget::new(&spec.limits)))?;
        return Ok(Fetched::Tree);
    }
    if !from.is_file() {
        return Err(Failure::fetch("it is neither a file nor a directory"));
    }
    let limit = spec.limits.download_bytes;
    if limit > 0 && from.len() > limit {
        return Err(download_too_large(limit));
    }
    let source = File::open(path).map_err(|error| Failure::fetch(format!("cannot read it: {error}")))?;
    let mut copy = File::create(DOWNLOAD).map_err(copy_error())?;
    std::io::copy(&mut source.take(from.len()), &mut copy).map_err(copy_error())?;
    Ok(Fetched::File)
}

fn copy(root: &Path, below: &Path, tree: &mut TreeWriter<'_>) -> Result<(), Failure> {
    let read_error = |path: &Path, error| Failure::fetch(format!("cannot read {}: {error}", path.display()));
    let from = root.join(below);
    for entry in fs::read_dir(&from).map_err(|error| read_error(&from, error))? {
        let entry = entry.map_err(|error| read_error(&from, error))?;
        let path = entry.path();
        let name = below.join(entry.file_name());
        let data = entry.metadata().map_err(|error| read_error(&path, error))?;
        let mode = data.permissions().mode();
        if data.is_dir() {
            tree.directory(name.as_os_str(), mode)?;
            copy(root, &name, tree)?;
        } else if data.is_symlink() {
            let target = fs::read_link(&path).map_err(|error| read_error(&path, error))?;
            tree.symlink(name.as_os_str(), target.as_os_str())?;
        } else if data.is_file() {
            let mut file = File::open(&path).map_err(|error| read_error(&path, error))?;
            drop(tree.file(name.as_os_str(), mode, &mut file)?);
        } else {
            return Err(Failure::content(format!("its {name:?} is a device, pipe or socket")));
        }
    }
    Ok(())
}
