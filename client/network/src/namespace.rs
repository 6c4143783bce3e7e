//! Network namespaces that live as long as a file that they are mounted on.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;

use ipnet::{IpNet, Ipv4Net};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

use crate::PortForward;
pub use crate::links::INTERFACE;
use crate::links::{add_address, add_default_route, add_hidden_address, index_of, set_up};
use crate::netlink::Netlink;
use crate::table::Table;

/// Creates a namespace with nothing but a loopback interface, and mounts it on `path`. Returns false if it is there already.
pub fn create(path: &Path) -> io::Result<bool> {
    if is_namespace(path) {
        return Ok(false);
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create(path)?;
    let path = path.to_owned();
    // Only a thread of its own can enter a namespace and leave nothing of the agent in it.
    in_thread(move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let mut netlink = Netlink::route()?;
        set_up(&mut netlink, index_of("lo")?)?;
        let own = Path::new("/proc/thread-self/ns/net");
        Ok(mount(Some(own), &path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    })?;
    Ok(true)
}

/// Mounts the namespace `source` of another program on `path`. Returns false if it is there already.
pub fn adopt(path: &Path, source: &Path) -> io::Result<bool> {
    let number = |path: &Path| fs::metadata(path).map(|facts| facts.ino());
    if is_namespace(path) && number(path)? == number(source)? {
        return Ok(false);
    }
    remove(path)?;
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create(path)?;
    mount(Some(source), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    Ok(true)
}

/// Removes a namespace once nothing runs in it any more. Succeeds if there is none.
pub fn remove(path: &Path) -> io::Result<()> {
    while is_namespace(path) {
        umount2(path, MntFlags::MNT_DETACH)?;
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Whether a namespace is mounted on `path`: after a reboot, only the file is left.
pub fn is_namespace(path: &Path) -> bool {
    const NSFS_MAGIC: i64 = 0x6e73_6673;
    nix::sys::statfs::statfs(path).is_ok_and(|found| found.filesystem_type().0 == NSFS_MAGIC)
}

/// Runs `work` in a namespace. Sockets that it opens stay there.
pub fn enter<T: Send + 'static>(
    namespace: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = File::open(namespace)?;
    in_thread(move || {
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        work()
    })
}

/// Like [`enter`], but does not wait. `work` is dropped if the namespace cannot be entered.
pub fn spawn(namespace: &Path, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let namespace = File::open(namespace)?;
    let inside = move || setns(namespace, CloneFlags::CLONE_NEWNET).map(|()| work());
    thread::Builder::new().name("netns".into()).spawn(inside).map(drop)
}

/// Reads a table of `/proc/net` in a namespace.
pub fn read_table(namespace: &Path, name: &str) -> io::Result<String> {
    let path = format!("/proc/thread-self/net/{name}");
    enter(namespace, move || fs::read_to_string(path))
}

/// Forwards IPv4 ports within a namespace, also to its loopback addresses. Replaces the rules of an earlier call.
pub fn redirect(namespace: &Path, ports: Vec<PortForward>) -> io::Result<()> {
    enter(namespace, move || {
        Table::without_bridge("orch").rebuild_inside(&ports)?;
        fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1")
    })
}

/// Gives the interface in a namespace its addresses, each with its gateway.
pub(crate) fn configure(
    namespace: &Path,
    mesh_ip: Option<Ipv4Addr>,
    addresses: Vec<(IpNet, IpAddr)>,
) -> io::Result<()> {
    enter(namespace, move || {
        let mut netlink = Netlink::route()?;
        let interface = index_of(INTERFACE)?;
        if addresses.iter().any(|(_, gateway)| gateway.is_ipv6()) {
            // Docker switches it off in the namespaces that it creates.
            ["lo", INTERFACE].into_iter().try_for_each(crate::sysctl::enable_ipv6)?;
        }
        set_up(&mut netlink, interface)?;
        for (address, gateway) in addresses {
            match (mesh_ip, address) {
                (Some(mesh_ip), IpNet::V4(on_bridge)) => use_mesh_address(&mut netlink, interface, mesh_ip, on_bridge)?,
                _ => add_address(&mut netlink, interface, address)?,
            }
            add_default_route(&mut netlink, gateway)?;
        }
        Ok(())
    })
}

/// Programs announce the addresses of their interfaces, and no peer on another node reaches that of the bridge.
fn use_mesh_address(netlink: &mut Netlink, interface: u32, mesh_ip: Ipv4Addr, on_bridge: Ipv4Net) -> io::Result<()> {
    add_address(netlink, interface, IpAddr::V4(mesh_ip).into())?;
    // A namespace inherits these from the host, where they may keep ARP to the addresses of an interface.
    for name in ["all", INTERFACE] {
        for setting in ["arp_ignore", "arp_announce"] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{name}/{setting}"), "0")?;
        }
    }
    add_hidden_address(netlink, interface, on_bridge)
}

fn in_thread<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let done = thread::Builder::new().name("netns".into()).spawn(work)?.join();
    done.unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
}
