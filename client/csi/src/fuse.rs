//! Finds FUSE mounts whose program has ended, which happens with the task of their plugin.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use parking_lot::Mutex;

/// The kernel answers at once for a dead mount. A FUSE program that still runs may never answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Probes each mount on a thread of its own, which nothing else waits for.
#[derive(Debug, Default)]
pub(crate) struct FuseProbe {
    /// A mount that hangs holds only one thread.
    unanswered: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl FuseProbe {
    /// The `paths` that are dead FUSE mounts. Other file systems are not touched.
    pub(crate) async fn dead(&self, mut paths: Vec<PathBuf>) -> Vec<PathBuf> {
        let mounts = tokio::task::spawn_blocking(orch_host::mounts::list).await.ok().and_then(Result::ok);
        let is_fuse = |path: &PathBuf| {
            mounts
                .iter()
                .flatten()
                .rfind(|mount| mount.target == *path)
                .is_some_and(|mount| mount.filesystem.starts_with("fuse"))
        };
        paths.retain(is_fuse);
        let verdicts = futures::future::join_all(paths.iter().map(|path| self.is_dead(path))).await;
        paths.into_iter().zip(verdicts).filter_map(|(path, is_dead)| is_dead.then_some(path)).collect()
    }

    async fn is_dead(&self, path: &Path) -> bool {
        if !self.unanswered.lock().insert(path.to_owned()) {
            return false;
        }
        let (sender, answer) = tokio::sync::oneshot::channel();
        let unanswered = Arc::clone(&self.unanswered);
        let own = path.to_owned();
        let asking = std::thread::Builder::new().name("fuse-probe".into()).spawn(move || {
            let is_dead = matches!(nix::sys::statfs::statfs(&own), Err(Errno::ENOTCONN | Errno::ECONNABORTED));
            unanswered.lock().remove(&own);
            let _came_too_late = sender.send(is_dead);
        });
        if asking.is_err() {
            self.unanswered.lock().remove(path);
        }
        matches!(tokio::time::timeout(PROBE_TIMEOUT, answer).await, Ok(Ok(true)))
    }
}
