//! The images that this node's tasks have used and that are not removed yet. It outlives the agent, unlike their timers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orch_host::files::{self, Durability, Mode};
use parking_lot::Mutex;
use tracing::debug;

#[derive(Debug)]
pub(crate) struct ImageRecord {
    /// `None` keeps it in memory.
    path: Option<PathBuf>,
    /// By ID: whether this node has pulled the image, or loaded it from a task's archive. Then it can be fetched again.
    images: Mutex<BTreeMap<String, bool>>,
}

impl ImageRecord {
    /// A missing or damaged file only leaves images behind.
    pub(crate) fn open(path: Option<PathBuf>) -> Self {
        let stored = path.as_ref().and_then(|path| serde_json::from_slice(&std::fs::read(path).ok()?).ok());
        Self { path, images: Mutex::new(stored.unwrap_or_default()) }
    }

    pub(crate) fn ids(&self) -> Vec<String> {
        self.images.lock().keys().cloned().collect()
    }

    pub(crate) fn is_fetched(&self, image: &str) -> bool {
        self.images.lock().get(image) == Some(&true)
    }

    /// An image stays fetched once it was.
    pub(crate) fn add(&self, image: &str, is_fetched: bool) {
        let mut images = self.images.lock();
        if images.get(image).is_none_or(|was_fetched| is_fetched && !was_fetched) {
            images.insert(image.to_owned(), is_fetched);
            self.save(&images);
        }
    }

    pub(crate) fn remove(&self, image: &str) {
        let mut images = self.images.lock();
        if images.remove(image).is_some() {
            self.save(&images);
        }
    }

    fn save(&self, images: &BTreeMap<String, bool>) {
        let Some(path) = &self.path else { return };
        let text = serde_json::to_vec(images).unwrap_or_default();
        if let Err(error) = files::replace(path, &text, Mode::Ordinary, Durability::Unsynced) {
            debug!(path = %path.display(), %error, "cannot record the images of tasks");
        }
    }
}
