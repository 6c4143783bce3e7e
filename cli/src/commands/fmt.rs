//! `orch fmt`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::ArgAction;

use super::spec_file;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct FmtArgs {
    /// Files, or directories with .hcl and .nomad files; - reads standard input and prints the result
    #[arg(default_value = ".")]
    paths: Vec<PathBuf>,
    /// Change nothing, and exit with 1 if a file is not formatted
    #[arg(long)]
    check: bool,
    /// Print the names of the files that were not formatted
    #[arg(long, value_name = "bool", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    list: bool,
    /// Overwrite the files; with -write=false -list=false, print the result
    #[arg(long, value_name = "bool", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    write: bool,
    /// Include subdirectories
    #[arg(long)]
    recursive: bool,
}

pub(super) fn run(args: &FmtArgs) -> CommandResult {
    let mut files = Vec::new();
    for path in &args.paths {
        if path.is_dir() {
            args.find_files(path, &mut files)?;
        } else {
            files.push(path.clone());
        }
    }
    let mut code = SUCCESS;
    for file in files {
        // One invalid file does not keep the others from being formatted.
        code = code.max(args.format(&file).unwrap_or_else(|error| {
            terminal::err(terminal::describe(&error));
            FAILURE
        }));
    }
    Ok(code)
}

impl FmtArgs {
    fn find_files(&self, directory: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
        let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = entries.with_context(|| format!("cannot read {}", directory.display()))?;
        paths.sort();
        for path in paths {
            if path.is_file() && path.extension().is_some_and(|extension| extension == "hcl" || extension == "nomad") {
                files.push(path.strip_prefix(".").unwrap_or(&path).to_owned());
            } else if self.recursive && path.is_dir() && !path.is_symlink() {
                self.find_files(&path, files)?;
            }
        }
        Ok(())
    }

    fn format(&self, path: &Path) -> CommandResult {
        let source = spec_file::read(path)?;
        let formatted = orch_hcl::format(&source).map_err(|diagnostics| anyhow!("{diagnostics}"))?;
        let is_stdin = path == Path::new("-");
        let differs = formatted != source.text();
        if differs && self.list && !is_stdin {
            terminal::line(source.name());
        }
        if self.check {
            return Ok(if differs { FAILURE } else { SUCCESS });
        }
        if is_stdin || !self.write && !self.list {
            terminal::raw(formatted);
        } else if self.write && differs {
            rewrite(path, formatted.as_bytes()).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(SUCCESS)
    }
}

/// Gives a file new content. Its owner, its mode and the links to it stay, and on a full disk also its old content.
fn rewrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    // A rename would also replace a file that is read-only.
    let file = File::options().write(true).open(&path)?;
    let old = file.metadata()?;
    if old.nlink() > 1 {
        return overwrite(&file, old.len(), content);
    }
    match replace(&path, &old, content) {
        // The directory or the file is another user's, or the file is mounted, as in a container.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied | ErrorKind::ResourceBusy | ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            overwrite(&file, old.len(), content)
        }
        replaced => replaced,
    }
}

fn replace(path: &Path, old: &fs::Metadata, content: &[u8]) -> io::Result<()> {
    let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
    new.as_file().set_permissions(old.permissions())?;
    new.write_all(content)?;
    new.as_file().sync_all()?;
    new.persist(path)?;
    Ok(())
}

/// Overwrites a file that cannot be replaced. The file grows first, so that a full disk shows before anything is
/// overwritten.
fn overwrite(file: &File, old_length: u64, content: &[u8]) -> io::Result<()> {
    let added = usize::try_from(old_length).ok().and_then(|length| content.get(length..)).unwrap_or_default();
    if let Err(error) = file.write_all_at(added, old_length) {
        return file.set_len(old_length).and(Err(error));
    }
    file.write_all_at(content, 0)?;
    file.set_len(content.len() as u64)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_file_is_replaced_at_once_and_keeps_its_mode_and_links() {
        let dir = tempfile::tempdir().unwrap();
        let [file, link, second_name] = ["a.hcl", "link.hcl", "b.hcl"].map(|name| dir.path().join(name));
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        symlink(&file, &link).unwrap();
        let reader = File::open(&file).unwrap();
        rewrite(&link, b"new").unwrap();
        assert_eq!([io::read_to_string(reader).unwrap(), fs::read_to_string(&file).unwrap()], ["old", "new"]);
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);

        fs::hard_link(&file, &second_name).unwrap();
        for text in ["longer", "x"] {
            rewrite(&file, text.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&second_name).unwrap(), text);
        }
    }
}
