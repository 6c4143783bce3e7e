//! The plugins that give a host volume its directory: `mkdir`, `loop`, and the programs in `host_volume_plugin_dir`.

mod command;
mod directory;
mod image;
mod program;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use self::directory::DirPermissions;
use self::image::Image;
use crate::Error;

/// Creates a directory without a limit on its size.
pub const MKDIR: &str = "mkdir";
/// Creates a file system in a file.
pub const LOOP: &str = "loop";

const BUILT_IN_VERSION: &str = "1.0.0";

/// A plugin's input for a volume. Nodes store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeOrder {
    pub id: String,
    pub name: String,
    pub namespace: String,
    pub plugin: String,
    /// The name that built-in plugins give the volume in the directory of volumes.
    pub dir_name: String,
    pub min_bytes: u64,
    pub max_bytes: u64,
    pub parameters: BTreeMap<String, String>,
}

impl VolumeOrder {
    /// Whether the order is for `mkdir` or `loop`.
    pub fn is_built_in(&self) -> bool {
        matches!(self.plugin.as_str(), MKDIR | LOOP)
    }

    /// The size of the volume's image, if the order is for `loop`. Fails if that plugin would refuse the order.
    pub fn image_bytes(&self) -> Result<Option<u64>, Error> {
        if self.plugin != LOOP {
            return Ok(None);
        }
        DirPermissions::parse(self)?;
        image::size_for(self.min_bytes).map(Some)
    }
}

/// A volume that a plugin has created.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Created {
    /// The directory that tasks get.
    pub path: PathBuf,
    /// 0 if its size is not limited.
    #[serde(default)]
    pub bytes: u64,
}

/// Whether tasks may have a volume mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Mounted,
    Idle,
}

/// The plugins of a node.
#[derive(Debug, Clone)]
pub struct Plugins {
    pub volumes_dir: PathBuf,
    pub programs_dir: PathBuf,
    pub node_id: String,
    pub node_pool: String,
}

impl Plugins {
    /// The versions of the built-in plugins that work on this node, by name.
    pub fn built_in() -> BTreeMap<String, String> {
        let names = [Some(MKDIR), image::is_possible().then_some(LOOP)];
        names.into_iter().flatten().map(|name| (name.to_owned(), BUILT_IN_VERSION.to_owned())).collect()
    }

    /// Creates a volume, or brings an existing volume to the size that `order` asks for.
    pub fn create(&self, order: &VolumeOrder, usage: Use) -> Result<Created, Error> {
        match order.plugin.as_str() {
            MKDIR => directory::create(&self.home(order), DirPermissions::parse(order)?),
            LOOP => Image::at(self.home(order)).create(order.min_bytes, DirPermissions::parse(order)?, usage),
            _ => self.create_by_program(order),
        }
    }

    /// Makes a volume at `path` usable again, as after a reboot. Built-in plugins never replace a lost volume by an
    /// empty one.
    pub fn restore(&self, order: &VolumeOrder, path: &Path) -> Result<Created, Error> {
        match (order.plugin.as_str(), path.parent()) {
            (MKDIR, _) | (LOOP, None) => Ok(Created { path: path.to_owned(), bytes: 0 }),
            (LOOP, Some(home)) => Image::at(home.to_owned()).open(),
            _ => self.create_by_program(order),
        }
    }

    /// Deletes a volume with its data. May be repeated.
    pub fn delete(&self, order: &VolumeOrder, path: &Path) -> Result<(), Error> {
        match order.plugin.as_str() {
            MKDIR | LOOP if !self.is_at_home(order, path) => Ok(()),
            MKDIR => directory::delete(&self.home(order)),
            LOOP => Image::at(self.home(order)).delete(),
            _ => self.delete_by_program(order, path),
        }
    }

    /// Gives the directory of a built-in plugin the owner and mode that `order` changes.
    pub fn update_permissions(before: &VolumeOrder, order: &VolumeOrder, path: &Path) -> Result<(), Error> {
        if !order.is_built_in() || order.parameters == before.parameters {
            return Ok(());
        }
        // Older agents stored the parameters of an update without a check.
        let before = DirPermissions::parse(before).or_else(|_| DirPermissions::parse(&VolumeOrder::default()))?;
        DirPermissions::parse(order)?.apply_changes(before, path)
    }

    /// Unmounts the volume of a built-in plugin, so that its [storage](Self::storage) can be renamed.
    /// [`Self::restore`] undoes that.
    pub fn close(&self, order: &VolumeOrder) -> Result<(), Error> {
        if order.plugin == LOOP { Image::at(self.home(order)).close() } else { Ok(()) }
    }

    /// The directory that tasks get, for a volume of a built-in plugin.
    pub fn path(&self, order: &VolumeOrder) -> PathBuf {
        if order.plugin == LOOP { self.home(order).join(image::DATA) } else { self.home(order) }
    }

    /// The directory or file with all data of a built-in plugin's volume.
    pub fn storage(&self, order: &VolumeOrder) -> PathBuf {
        if order.plugin == LOOP { Image::at(self.home(order)).file().to_owned() } else { self.home(order) }
    }

    /// Whether the volume at `path` is where its built-in plugin keeps it. A damaged record, or a changed directory of
    /// volumes, must not make the agent remove another directory.
    pub fn is_at_home(&self, order: &VolumeOrder, path: &Path) -> bool {
        !order.dir_name.is_empty() && path.starts_with(self.home(order))
    }

    /// The plugins with the directory of volumes in which a built-in one has made the volume at `path`. The node may have
    /// another by now. `None` if the path is not one that the plugin makes.
    pub fn at_place_of(&self, order: &VolumeOrder, path: &Path) -> Option<Self> {
        let home = path.ancestors().find(|dir| dir.file_name().is_some_and(|name| *name == *order.dir_name))?;
        let former = Self { volumes_dir: home.parent()?.to_owned(), ..self.clone() };
        (former.path(order) == path).then_some(former)
    }

    /// Where a built-in plugin keeps a volume.
    pub fn home(&self, order: &VolumeOrder) -> PathBuf {
        self.volumes_dir.join(&order.dir_name)
    }
}
