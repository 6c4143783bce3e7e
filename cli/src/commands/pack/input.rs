//! The pack and the values that a command line names.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use orch_hcl::Confinement;
use orch_pack::{METADATA_FILE, Pack, Values};
use orch_render::PackOrigin;
use orch_render::ReadJob;
use orch_render::{ConfinedHost, Environment};

use super::cache::{DEFAULT_REGISTRY, LATEST, Registry};
use crate::commands::{key_value, spec_file};
use crate::terminal;

const VARIABLE_PREFIX: &str = "NOMAD_PACK_VAR_";
const MAX_VALUES_MIB: u64 = 16;

#[derive(Debug, clap::Args)]
pub(super) struct PackArgs {
    /// Folder of the pack, or its name in a registry
    pack: String,
    /// Registry of the pack [default: default]
    #[arg(long, value_name = "name")]
    registry: Option<String>,
    /// Branch, tag or commit at which the registry was added [default: latest]
    #[arg(long = "ref", value_name = "ref")]
    reference: Option<String>,
    /// Name of the deployment, to run one pack several times [default: name and ref of the pack]
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Set a variable of the pack; repeatable
    #[arg(long = "var", value_name = "key=value")]
    var: Vec<String>,
    /// Read variables from a file; repeatable
    #[arg(short = 'f', long = "var-file", value_name = "path")]
    var_file: Vec<PathBuf>,
    /// Do not warn of variables without a value
    #[arg(long)]
    allow_unset_vars: bool,
    /// Ignore values for variables that the pack does not declare
    #[arg(long)]
    ignore_missing_vars: bool,
    /// Let the pack read this file or directory; repeatable [default: its own folder, and unless it is from a registry,
    /// the working directory]
    #[arg(long, value_name = "path")]
    allow_read: Vec<PathBuf>,
    /// Let the pack of a registry read this environment variable; repeatable
    #[arg(long, value_name = "name")]
    allow_env: Vec<String>,
}

/// A pack that is ready to be rendered.
pub(super) struct LoadedPack {
    pub(super) pack: Pack,
    pub(super) origin: PackOrigin,
    pub(super) host: ConfinedHost,
}

impl LoadedPack {
    pub(super) fn jobs(&self) -> anyhow::Result<Vec<ReadJob>> {
        let jobs = self.origin.jobs(&self.pack.render(&self.host)?, &self.host)?;
        jobs.iter().flat_map(|read| &read.warnings).for_each(|warning| terminal::err(warning.to_string()));
        Ok(jobs)
    }
}

impl PackArgs {
    fn is_folder(&self) -> bool {
        let has_metadata = || Path::new(&self.pack).join(METADATA_FILE).exists();
        self.pack.contains('/') || self.pack.starts_with('.') || (self.registry.is_none() && has_metadata())
    }

    pub(super) fn has_values(&self) -> bool {
        !self.var.is_empty() || !self.var_file.is_empty()
    }

    pub(super) const fn names_deployment(&self) -> bool {
        self.name.is_some()
    }

    /// The pack need not exist.
    pub(super) fn origin(&self) -> anyhow::Result<PackOrigin> {
        let mut origin = if self.is_folder() {
            ensure!(self.registry.is_none() && self.reference.is_none(), "a folder has neither -registry nor -ref");
            let path = std::path::absolute(&self.pack)?;
            // `absolute` keeps `..`, and `canonicalize` would give a link the name of its target.
            let path = if self.pack.contains("..") { path.canonicalize().unwrap_or(path) } else { path };
            let path: PathBuf = path.components().collect();
            PackOrigin::of_folder(&path.file_name().unwrap_or_default().to_string_lossy(), &path.to_string_lossy())
        } else {
            let name = self.registry.as_deref().unwrap_or(DEFAULT_REGISTRY);
            let registry = Registry::new(name, self.reference.as_deref().unwrap_or(LATEST))?;
            PackOrigin {
                name: self.pack.clone(),
                path: registry.pack_directory(&self.pack)?.to_string_lossy().into_owned(),
                deployment: format!("{}@{}", self.pack, registry.reference),
                registry: registry.name,
                reference: registry.reference,
            }
        };
        origin.deployment = self.name.clone().unwrap_or(origin.deployment);
        Ok(origin)
    }

    /// The pack with its defaults.
    pub(super) fn load(&self) -> anyhow::Result<LoadedPack> {
        let origin = self.origin()?;
        let directory = Path::new(&origin.path);
        ensure!(
            self.is_folder() || directory.is_dir(),
            "{:?} is neither a pack's folder, nor a pack of the registry {:?} at {:?}: `orch pack registry add` fetches a registry",
            self.pack,
            origin.registry,
            origin.reference
        );
        let base = std::env::current_dir().context("cannot find the working directory")?;
        let mut readable = vec![directory];
        readable.extend(self.allow_read.iter().map(PathBuf::as_path));
        let (description, allowed) = if self.is_folder() {
            readable.push(&base);
            ("the pack and the working directory; -allow-read PATH permits it", None)
        } else {
            // The working directory may have a `.env`, and the pack's jobs can send what they are given anywhere.
            ("the pack; -allow-read PATH permits it", Some(self.allow_env.clone()))
        };
        let canonical = |path: &Path| path.canonicalize().with_context(|| format!("cannot read {}", path.display()));
        let roots = readable.into_iter().map(canonical).collect::<anyhow::Result<_>>()?;
        let environment = Environment { allowed, credentials: &orch_client::Config::ENV_DENYLIST };
        let host = ConfinedHost(Confinement { roots, base, description, is_repeatable: false }, environment);
        Ok(LoadedPack { pack: Pack::load(&host, directory)?, origin, host })
    }

    /// The pack with the values of the command line.
    pub(super) fn load_with_values(&self) -> anyhow::Result<LoadedPack> {
        let mut loaded = self.load()?;
        let environment = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.to_str()?.strip_prefix(VARIABLE_PREFIX)?.to_owned(), value.into_string().ok()?))
        });
        let files = self.var_file.iter().map(|path| spec_file::read_at_most(path, MAX_VALUES_MIB));
        let unset = loaded.pack.set_values(&Values {
            environment: environment.collect(),
            files: files.collect::<anyhow::Result<_>>()?,
            flags: self.var.iter().map(|text| key_value("-var", text)).collect::<anyhow::Result<_>>()?,
            ignores_undeclared: self.ignore_missing_vars,
        })?;
        if !unset.is_empty() && !self.allow_unset_vars {
            terminal::err(format!("warning: these variables have no value: {}", unset.join(", ")));
        }
        Ok(loaded)
    }
}
