//! A git repository that `git daemon` serves on loopback.

#![allow(clippy::unwrap_used, reason = "a test without its repository fails")]

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// What a commit needs on a machine without a configuration of git.
pub const IDENTITY: [(&str, &str); 4] = [
    ("GIT_AUTHOR_NAME", "Test"),
    ("GIT_AUTHOR_EMAIL", "test@example.com"),
    ("GIT_COMMITTER_NAME", "Test"),
    ("GIT_COMMITTER_EMAIL", "test@example.com"),
];

/// It begins empty, on the branch `main`.
#[derive(Debug)]
pub struct Repository {
    pub path: PathBuf,
    address: SocketAddr,
    hangs: Arc<AtomicBool>,
}

impl Repository {
    /// Creates it below `directory`. Each connection gets a daemon of its own, so no process outlives the test.
    pub fn serve(directory: &Path) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let base = directory.join(format!("git-{}", address.port()));
        let repository = Self { path: base.join("deploy"), address, hangs: Arc::default() };
        fs::create_dir_all(&repository.path).unwrap();
        repository.git(&["init", "--quiet", "--initial-branch=main"]);
        let hangs = Arc::clone(&repository.hangs);
        std::thread::spawn(move || {
            let mut unanswered = Vec::new();
            for connection in listener.incoming().map_while(Result::ok) {
                if hangs.load(Ordering::SeqCst) {
                    unanswered.push(connection);
                } else {
                    answer(connection, &base);
                }
            }
        });
        repository
    }

    pub fn url(&self) -> String {
        format!("git://{}/deploy", self.address)
    }

    /// From now on, it accepts connections and says nothing.
    pub fn hang(&self) {
        self.hangs.store(true, Ordering::SeqCst);
    }

    /// Returns the output.
    #[track_caller]
    pub fn git(&self, arguments: &[&str]) -> String {
        let mut command = Command::new("git");
        let output = command
            .args(arguments)
            .current_dir(&self.path)
            .envs(IDENTITY)
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .output()
            .unwrap();
        assert!(output.status.success(), "git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Writes the files, commits all changes, and returns the commit's ID.
    pub fn commit(&self, files: &[(&str, &str)]) -> String {
        for (name, text) in files {
            let path = self.path.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--allow-empty", "--message=change"]);
        self.git(&["rev-parse", "HEAD"])
    }
}

fn answer(connection: TcpStream, base: &Path) {
    let mut daemon = Command::new("git");
    daemon.args([
        "daemon",
        "--inetd",
        "--export-all",
        "--informative-errors",
        &format!("--base-path={}", base.display()),
    ]);
    daemon
        .stdin(OwnedFd::from(connection.try_clone().unwrap()))
        .stdout(OwnedFd::from(connection))
        .stderr(Stdio::null());
    std::thread::spawn(move || daemon.status());
}
