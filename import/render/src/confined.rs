//! Confined access to files and the environment, for a pack or the commit of a repository.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use orch_hcl::Confinement;
use orch_pack::{Host, MAX_BYTES, MAX_FILES};

/// Bounds a search for files, also where links to directories form a cycle.
const MAX_DIRECTORIES: usize = 1000;

#[derive(Debug, Clone)]
pub struct ConfinedHost(pub Confinement, pub Environment);

/// The variables of the environment that a pack may read.
#[derive(Debug, Clone)]
pub struct Environment {
    /// `None` allows all but credentials.
    pub allowed: Option<Vec<String>>,
    /// The names of credentials, besides those that end as one does.
    pub credentials: &'static [&'static str],
}

impl Environment {
    pub const NONE: Self = Self { allowed: Some(Vec::new()), credentials: &[] };
}

impl ConfinedHost {
    /// The paths in a directory, sorted; or somewhat more than `limit` of them.
    pub fn entries(&self, directory: &Path, limit: usize) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(Path::new(".").join(self.0.locate(directory)?))?.take(limit + 1);
        let mut paths = entries.map(|entry| Ok(directory.join(entry?.file_name()))).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn allow_varying_result(&self) -> Result<(), String> {
        if self.0.is_repeatable {
            return Err("its result could differ each time, but a commit must always give the same job".to_owned());
        }
        Ok(())
    }
}

impl Host for ConfinedHost {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = self.0.locate(path)?;
        // Opening a pipe would wait for its writer.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(u64::try_from(MAX_BYTES + 1).unwrap_or(u64::MAX)).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        let mut directories = 0;
        let mut pending = self.entries(directory, MAX_FILES)?;
        while let Some(path) = pending.pop().filter(|_| files.len() <= MAX_FILES) {
            if path.ends_with(".git") {
                continue;
            } else if !self.0.base.join(&path).is_dir() {
                files.extend(path.strip_prefix(directory).map(Path::to_owned));
            } else if directories == MAX_DIRECTORIES {
                return Err(io::Error::other(format!("it has more than {MAX_DIRECTORIES} directories")));
            } else {
                directories += 1;
                let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
                pending.extend(self.entries(&path, MAX_FILES).map_err(named)?);
            }
        }
        files.sort();
        Ok(files)
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        self.allow_varying_result()?;
        if let Some(allowed) = &self.1.allowed
            && !allowed.iter().any(|permitted| permitted == name)
        {
            return Err(format!("the pack of a registry reads {name} only with -allow-env {name}"));
        }
        let is_credential =
            self.1.credentials.contains(&name) || ["_HTTP_AUTH", "_TOKEN"].iter().any(|ending| name.ends_with(ending));
        if is_credential {
            return Err(format!("{name} is a credential, which a pack gets only as the value of a variable"));
        }
        Ok(std::env::var_os(name).unwrap_or_default().to_string_lossy().into_owned())
    }

    fn now(&self) -> Result<jiff::Timestamp, String> {
        self.allow_varying_result().map(|()| jiff::Timestamp::now())
    }

    fn random_uuid(&self) -> Result<String, String> {
        self.allow_varying_result().map(|()| uuid::Uuid::new_v4().to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn neither_a_path_nor_a_link_leads_outside() {
        let machine = tempfile::tempdir().unwrap();
        let pack = machine.path().canonicalize().unwrap().join("pack");
        fs::create_dir_all(pack.join("templates")).unwrap();
        fs::write(pack.join("own"), "own").unwrap();
        fs::write(machine.path().join("private"), "private").unwrap();
        symlink("../own", pack.join("templates/inside")).unwrap();
        symlink("../../private", pack.join("templates/outside")).unwrap();
        let host = ConfinedHost(
            Confinement { base: pack.clone(), roots: vec![pack], description: "it", is_repeatable: false },
            Environment { allowed: None, credentials: &[] },
        );
        let read = |path: &str| host.read(Path::new(path)).map_err(|error| error.kind());

        assert_eq!(read("templates/inside"), Ok(b"own".to_vec()));
        assert_eq!(read("missing"), Err(io::ErrorKind::NotFound));
        for path in ["templates/outside", "../private", "../missing", "/etc/passwd"] {
            assert_eq!(read(path), Err(io::ErrorKind::PermissionDenied), "{path}");
        }
        assert!(host.variable("CI_JOB_TOKEN").is_err() && host.variable("PATH").is_ok_and(|path| !path.is_empty()));

        symlink(".", host.0.base.join("templates/cycle")).unwrap();
        symlink("../..", host.0.base.join("templates/machine")).unwrap();
        assert!(host.list(Path::new("templates")).unwrap_err().to_string().contains("machine: it is outside"));
    }
}
