//! A Docker engine and a registry for tests, in their own PID, network and mount namespaces.
//!
//! They disappear with the test process, even if it is killed: the first process of the namespaces exits when the test
//! closes a pipe, and then the kernel kills all others. Podman, which can take the place of Docker, ends at the same
//! moment.

#![allow(clippy::unwrap_used, reason = "a test without its engine fails")]

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use parking_lot::Mutex;

use crate::wait::wait_for;

/// Timeout for all operations of the engine.
pub const DEADLINE: Duration = Duration::from_secs(30);
/// An image with a shell and the usual commands.
pub const IMAGE: &str = "orch/busybox:1";
/// The user of the registry.
pub const USER: &str = "alice";
/// The password of [`USER`]. In base64 it has characters that differ between the standard and the URL-safe alphabet.
pub const PASSWORD: &str = "s3cret~~~???>>>";
/// The address of the registry in the engine's network.
pub const REGISTRY: &str = "127.0.0.1:5000";

/// Prefix of the directories and cgroups. The ID of the test process follows.
const PREFIX: &str = "orch-docker-test-";

const INIT: &str = r#"
dir=$1 group=$2
ip link set lo up
docker-registry serve "$dir/registry.yml" >"$dir/registry.log" 2>&1 &
case ${ORCH_TEST_IMAGE_STORE:-} in
    containerd) store=--feature=containerd-snapshotter ;;
    *) store=--storage-driver=overlay2 ;;
esac
engine() {
    rm -f "$dir/engine.pid"
    dockerd -H "unix://$dir/docker.sock" --data-root "$dir/data" --exec-root "$dir/exec" --pidfile "$dir/engine.pid" \
        --cgroup-parent "/$group" --live-restore $store >>"$dir/engine.log" 2>&1 &
    engine=$!
}
engine
while read -r command; do
    case $command in
        start) engine ;;
        stop) kill -TERM $engine; wait $engine; echo stopped ;;
        freeze) kill -STOP $engine; echo frozen ;;
        thaw) kill -CONT $engine; echo thawed ;;
    esac
done
# Kills all processes of the namespace except this one, its first.
kill -KILL -1
wait
for mount in $(cut -d' ' -f5 /proc/self/mountinfo | grep "^$dir/" | sort -r); do umount -l "$mount"; done
find /sys/fs/cgroup -depth -type d -path "*/$group*" -exec rmdir {} + 2>/dev/null
rm -rf "$dir"
"#;

/// Podman shares the PID namespace of the agents, because it finds their networks below `/proc`. So this script ends
/// each of its processes itself.
const PODMAN_INIT: &str = r#"
dir=$1
ip link set lo up
for path in /run /dev/shm /var/lib "$dir"; do mount --make-private "$(findmnt -no TARGET -T "$path" | tail -n 1)"; done
for path in /run /dev/shm /var/lib; do mount -t tmpfs none $path; done
# Where `podman login` of root writes to.
unset XDG_RUNTIME_DIR
mkdir -p /run/containers/0
ln -s "$dir/auth.json" /run/containers/0/auth.json
export CONTAINERS_CONF=$dir/containers.conf
# The default ulimits are higher than a host without CAP_SYS_RESOURCE can set.
cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "runc"
[network]
network_config_dir = "/run/networks"
END
docker-registry serve "$dir/registry.yml" >"$dir/registry.log" 2>&1 &
registry=$!
podman --root "$dir/data" system service --time 0 "unix://$dir/docker.sock" >"$dir/engine.log" 2>&1 &
engine=$!
read -r end
kill -KILL $registry $engine
wait
podman --root "$dir/data" rm --all --force --depend --time 0
# The monitor of a command in a container stays for minutes.
while left=$(grep -ls "$dir/dat[a]" /proc/[0-9]*/cmdline | cut -d/ -f3); [ -n "$left" ]; do kill -KILL $left; done
find /sys/fs/cgroup -depth -type d -path '*/libpod_parent*' -exec rmdir {} +
"#;

/// Packs files and the libraries that they need. Leaves out LLVM, which PostgreSQL needs only for its JIT compiler.
const PACK: &str = r#"
archive=$1 root=$2
shift 2
programs=$(find "$@" -type f \( -perm -100 -o -name '*.so' \) ! -name '*llvm*'; find "$@" -maxdepth 0 -type l)
libraries=$(for program in $programs; do ldd "$program" 2>/dev/null; done | grep -o '/[^ ]*\.so[^ ]*' | sort -u)
printf '%s\n' "$@" $libraries | sed 's|^/||' |
    tar --dereference --exclude='*llvm*' --exclude=bitcode -cf "$archive" -C / -T - &&
    tar -rf "$archive" -C "$root" .
"#;

/// A running engine with a registry.
#[derive(Debug)]
pub struct Engine {
    /// The files of both.
    pub dir: PathBuf,
    /// The name of the driver for this engine.
    pub driver: &'static str,
    init: Mutex<(Child, Option<ChildStdin>)>,
}

/// The engine shared by the tests of this process.
pub fn shared() -> &'static Engine {
    static ENGINE: OnceLock<Engine> = OnceLock::new();
    ENGINE.get_or_init(Engine::start)
}

impl Engine {
    /// Starts an engine with [`IMAGE`], and an empty registry.
    pub fn start() -> Self {
        let mut init = Command::new("unshare");
        init.args(["--pid", "--fork", "--mount-proc", "--net", "--mount", "--kill-child", "sh", "-c", INIT, "init"]);
        Self::start_with("docker", init)
    }

    /// The same with an engine that sees later mounts in `directory`, and whose containers can add some.
    pub fn sharing(directory: &Path) -> Self {
        share_mounts(directory);
        let mut init = Command::new("unshare");
        init.args([
            "--pid",
            "--fork",
            "--mount-proc",
            "--net",
            "--propagation=unchanged",
            "--kill-child",
            "sh",
            "-c",
            INIT,
            "init",
        ]);
        Self::start_with("docker", init)
    }

    /// The same with Podman, which cannot be stopped or frozen, and has no [`Self::push`].
    pub fn podman() -> Self {
        Self::podman_with("--propagation=private")
    }

    /// Like [`Self::sharing`].
    pub fn podman_sharing(directory: &Path) -> Self {
        share_mounts(directory);
        Self::podman_with("--propagation=unchanged")
    }

    fn podman_with(propagation: &str) -> Self {
        let mut init = Command::new("unshare");
        // In a process group of its own, so that it outlives a test that is killed.
        init.args(["--net", "--mount", propagation, "sh", "-c", PODMAN_INIT, "init"]).process_group(0);
        Self::start_with("podman", init)
    }

    fn start_with(driver: &'static str, mut init: Command) -> Self {
        clear_leftovers();
        let name = format!("{PREFIX}{}-{}", std::process::id(), uuid::Uuid::new_v4().simple());
        let dir = std::env::temp_dir().join(&name);
        std::fs::create_dir(&dir).unwrap();
        write_registry_config(&dir);
        let mut init = init
            .args([dir.as_os_str(), name.as_ref()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("unshare starts");
        let commands = init.stdin.take();
        let engine = Self { dir, driver, init: Mutex::new((init, commands)) };
        engine.wait_up();
        engine.import();
        engine
    }

    pub fn socket(&self) -> PathBuf {
        self.dir.join("docker.sock")
    }

    /// The socket as a URL, for the configuration of the driver.
    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Configuration of an agent that uses this engine.
    pub fn agent_hcl(&self) -> String {
        let (plugin, key) =
            if self.driver == "podman" { ("nomad-driver-podman", "socket_path") } else { ("docker", "endpoint") };
        format!("plugin \"{plugin}\" {{\n  config {{\n    {key} = \"{}\"\n  }}\n}}\n", self.endpoint())
    }

    /// Runs the `docker` command, which must succeed. Returns its standard output.
    pub fn docker(&self, args: &[&str]) -> String {
        let output = self.try_docker(args);
        output.unwrap_or_else(|error| panic!("docker {args:?}: {error}\n{}", self.log()))
    }

    /// Runs the `docker` command. Returns its standard output, or standard error if it fails.
    pub fn try_docker(&self, args: &[&str]) -> Result<String, String> {
        let output = Command::new("docker")
            .args(args)
            .env("DOCKER_HOST", self.endpoint())
            .env("DOCKER_CONFIG", self.dir.join("client"))
            .stdin(Stdio::null())
            .output()
            .expect("docker is installed");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs a command in the engine's network namespace. Returns its standard output; `None` if it fails.
    pub fn in_network(&self, args: &[&str]) -> Option<String> {
        let pid = self.init.lock().0.id().to_string();
        let output = Command::new("nsenter").args(["-t", &pid, "-n", "--"]).args(args).output().unwrap();
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Moves the calling thread, and processes that it starts later, into the engine's network namespace.
    pub fn enter_network(&self) {
        let pid = self.init.lock().0.id();
        let network = std::fs::File::open(format!("/proc/{pid}/ns/net")).unwrap();
        nix::sched::setns(network, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
    }

    /// Sends a command to the first process of the namespaces.
    fn send(&self, command: &str) {
        writeln!(self.init.lock().1.as_mut().unwrap(), "{command}").unwrap();
    }

    /// Stops the engine. Containers keep running.
    pub fn stop(&self) {
        self.send("stop");
        wait_for("the engine has stopped", DEADLINE, || {
            ensure!(UnixStream::connect(self.socket()).is_err(), "it still accepts connections");
            Ok(())
        });
    }

    /// Starts the engine after [`Self::stop`].
    pub fn start_again(&self) {
        self.send("start");
        self.wait_up();
    }

    /// Pauses the engine: the kernel accepts connections for it, but it does not respond.
    pub fn freeze(&self) {
        self.send("freeze");
        let pid = self.dir.join("engine.pid");
        wait_for("the engine is paused", DEADLINE, || {
            // The process ID in the engine's own namespace.
            let pid: u32 = std::fs::read_to_string(&pid)?.trim().parse()?;
            let is_paused = |process: PathBuf| {
                let status = std::fs::read_to_string(process.join("status")).unwrap_or_default();
                let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:")).unwrap_or_default();
                status.starts_with("Name:\tdockerd")
                    && pids.split_whitespace().last() == Some(&pid.to_string())
                    && status.contains("State:\tT")
            };
            ensure!(std::fs::read_dir("/proc")?.flatten().any(|entry| is_paused(entry.path())), "it is running");
            Ok(())
        });
    }

    /// Resumes the engine after [`Self::freeze`].
    pub fn thaw(&self) {
        self.send("thaw");
        self.wait_up();
    }

    fn wait_up(&self) {
        wait_for("the engine responds", DEADLINE, || {
            self.try_docker(&["version"]).map_err(|error| anyhow!("{error}\n{}", self.log()))
        });
    }

    /// The last lines of the engine's log.
    fn log(&self) -> String {
        let text = std::fs::read_to_string(self.dir.join("engine.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(20).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// Creates [`IMAGE`] from the static busybox of this machine.
    fn import(&self) {
        let root = self.dir.join("rootfs");
        for name in ["bin", "etc", "proc", "sys", "dev", "tmp"] {
            std::fs::create_dir_all(root.join(name)).unwrap();
        }
        std::fs::set_permissions(root.join("tmp"), PermissionsExt::from_mode(0o1777)).unwrap();
        std::fs::copy("/bin/busybox", root.join("bin/busybox")).expect("busybox-static is installed");
        let list = Command::new("/bin/busybox").arg("--list").output().unwrap();
        for name in String::from_utf8(list.stdout).unwrap().lines().filter(|name| *name != "busybox") {
            std::os::unix::fs::symlink("busybox", root.join("bin").join(name)).unwrap();
        }
        std::fs::write(root.join("etc/passwd"), "root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n").unwrap();
        let archive = self.dir.join("rootfs.tar");
        let packed = Command::new("tar").arg("-cf").arg(&archive).arg("-C").arg(&root).arg(".").status().unwrap();
        assert!(packed.success());
        let archive = archive.to_str().unwrap();
        self.docker(&["import", "--change", "CMD [\"sh\"]", "--change", "ENV PATH=/bin", archive, IMAGE]);
    }

    /// Creates an image with files and directories of this machine, the libraries that they need, and the commands of
    /// [`IMAGE`].
    pub fn image_of(&self, name: &str, paths: &[&str]) {
        let archive = self.dir.join("image.tar");
        let packed = Command::new("sh")
            .args(["-c", PACK, "pack"])
            .args([&archive, &self.dir.join("rootfs")])
            .args(paths)
            .status()
            .unwrap();
        assert!(packed.success(), "packing {paths:?}");
        let path = "ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin";
        self.docker(&["import", "--change", "CMD [\"sh\"]", "--change", path, archive.to_str().unwrap(), name]);
        std::fs::remove_file(archive).unwrap();
    }

    /// Pushes [`IMAGE`] to the registry as `name`. Returns its digest.
    pub fn push(&self, name: &str) -> String {
        let name = format!("{REGISTRY}/{name}");
        wait_for("the registry accepts a login", DEADLINE, || {
            self.try_docker(&["login", "-u", USER, "-p", PASSWORD, REGISTRY]).map_err(|error| anyhow!(error))
        });
        self.docker(&["tag", IMAGE, &name]);
        self.docker(&["push", "-q", &name]);
        let digests = self.docker(&["image", "inspect", "-f", "{{join .RepoDigests \" \"}}", &name]);
        self.docker(&["rmi", "--no-prune", &name]);
        let of_name = digests.split(' ').find(|digest| digest.starts_with(REGISTRY)).unwrap();
        of_name.split_once('@').unwrap().1.to_owned()
    }
}

fn share_mounts(directory: &Path) {
    crate::lan::shell(&format!("mount --bind {0} {0}; mount --make-shared {0}", directory.display())).unwrap();
}

impl Drop for Engine {
    fn drop(&mut self) {
        let (init, commands) = &mut *self.init.lock();
        // The closed pipe ends the first process, and with it everything in its namespaces.
        drop(commands.take());
        init.wait().unwrap();
        clear(&self.dir);
    }
}

fn write_registry_config(dir: &Path) {
    let htpasswd = Command::new("htpasswd").args(["-Bbn", USER, PASSWORD]).output().expect("htpasswd is installed");
    std::fs::write(dir.join("htpasswd"), htpasswd.stdout).unwrap();
    let storage = dir.join("registry");
    let users = dir.join("htpasswd");
    let config = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: {REGISTRY}}}\n\
         auth: {{htpasswd: {{realm: orch, path: {}}}}}\n",
        storage.display(),
        users.display()
    );
    std::fs::write(dir.join("registry.yml"), config).unwrap();
}

/// Removes the files and cgroups of test processes that were killed.
fn clear_leftovers() {
    for entry in std::fs::read_dir(std::env::temp_dir()).unwrap().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split('-').next()?.parse::<u32>().ok());
        if pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists()) {
            clear(&entry.path());
        }
    }
}

/// Removes the files and cgroups of an engine that has exited. Ignores errors, because another test process may do the
/// same.
fn clear(dir: &Path) {
    let group = dir.file_name().unwrap().to_str().unwrap();
    let script = "find /sys/fs/cgroup -depth -type d -path \"*/$1*\" -exec rmdir {} + 2>/dev/null; rm -rf \"$2\"";
    let cleared = Command::new("sh").args(["-c", script, "clear", group]).arg(dir).status();
    assert!(cleared.is_ok());
}
