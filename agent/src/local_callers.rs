//! How programs on the agent's own machine get into a private cluster.

use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;

use orch_host::local_secret::Announcement;
use orch_http::{AccessMode, ControlPlane, LocalNode};
use tokio::net::TcpListener;
use tracing::warn;

/// The file from which commands on this machine take their token.
#[derive(Clone)]
pub(super) enum TokenFile {
    /// A server has the owner's token.
    Owner(Arc<dyn ControlPlane>, PathBuf),
    /// A client has a token for its own node.
    Node(Arc<dyn LocalNode>),
}

impl TokenFile {
    fn path(&self) -> Option<PathBuf> {
        match self {
            Self::Owner(control, file) => (control.access_mode() == AccessMode::Private).then(|| file.clone()),
            Self::Node(local) if local.access_mode().is_none_or(|mode| mode == AccessMode::Private) => {
                local.local_token().ok().map(|(_, file)| file)
            }
            Self::Node(_) => None,
        }
    }

    /// Tells commands that call one of `listeners` where the file is, for as long as the result is kept.
    pub(super) fn announce(&self, listeners: &[TcpListener]) -> Vec<Announcement> {
        let mut announcements = Vec::new();
        for listener in listeners {
            let file = self.clone();
            let start = |address| Announcement::start(listener.as_fd(), address, Box::new(move || file.path()));
            match listener.local_addr().and_then(start) {
                Ok(announcement) => announcements.push(announcement),
                Err(error) => warn!(%error, "commands on this machine cannot find their token: set ORCH_TOKEN"),
            }
        }
        announcements
    }
}

/// The users that a dev agent serves without a token. Other agents trust no user, because proxies and containers run as
/// root too.
#[derive(Debug, Clone, Default)]
pub(super) struct DevUsers(Vec<u32>);

impl DevUsers {
    /// The agent's own user, and the caller of `sudo`.
    pub(super) fn of_this_process() -> Self {
        let own = rustix::process::geteuid();
        let mut users = vec![own.as_raw()];
        if own.is_root() {
            users.extend(std::env::var_os("SUDO_UID").and_then(|uid| uid.to_str()?.parse::<u32>().ok()));
        }
        Self(users)
    }

    /// Whether one of them has opened the connection from `peer` to `local`.
    pub(super) fn have_opened(&self, local: SocketAddr, peer: SocketAddr) -> bool {
        if self.0.is_empty() {
            return false;
        }
        match orch_host::peer_user::of_connection(local, peer) {
            Ok(user) => user.is_some_and(|user| self.0.contains(&user)),
            Err(error) => {
                tracing::debug!(%error, "the kernel does not name the user of a connection");
                false
            }
        }
    }
}
