//! Bridges and namespaces, in a network namespace of the test's own.

use std::error::Error as _;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};
use orch_network::{Bridge, Subnet, namespace};

/// Runs `work` in a thread with the network namespace at `path`.
fn inside<T: Send + 'static>(path: &Path, work: impl FnOnce() -> T + Send + 'static) -> thread::JoinHandle<T> {
    let namespace = File::open(path).unwrap();
    thread::spawn(move || {
        setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
        work()
    })
}

fn run(command: &str) {
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success(), "{command}");
}

/// Answers each connection with the address that it comes from.
fn serve(path: &Path, port: u16) {
    let (sender, ready) = std::sync::mpsc::channel();
    inside(path, move || {
        let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
        sender.send(()).unwrap();
        for connection in listener.incoming() {
            let mut connection = connection.unwrap();
            let peer = connection.peer_addr().unwrap().ip();
            connection.write_all(peer.to_string().as_bytes()).unwrap();
        }
    });
    ready.recv().unwrap();
}

/// The address that the server at `address` sees.
fn seen_by(address: impl Into<SocketAddr>) -> Result<String, std::io::Error> {
    let mut connection = TcpStream::connect_timeout(&address.into(), Duration::from_secs(2))?;
    connection.set_read_timeout(Some(Duration::from_secs(2)))?;
    let mut text = String::new();
    connection.read_to_string(&mut text)?;
    Ok(text)
}

#[test]
fn allocations_reach_each_other_and_ports_of_the_host_lead_to_them() {
    // A machine of its own: nothing of it is seen outside, and it ends with this thread.
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let bridge = Bridge::new("orch".into(), "10.9.0.0/24".parse().unwrap());
    Bridge::is_possible().unwrap();
    let attach = |id: &str, ports: Vec<(SocketAddr, u16)>| {
        let path = dir.path().join(id);
        namespace::create(&path).unwrap();
        bridge.attach(id, &path, ports).unwrap()
    };
    let web = attach("web", vec![("10.9.0.1:20000".parse().unwrap(), 80)]);
    let client = attach("client", Vec::new());
    serve(&dir.path().join("web"), 80);
    let gateway = IpAddr::from([10, 9, 0, 1]);

    assert_eq!(seen_by((IpAddr::V4(web.address), 80)).unwrap(), gateway.to_string());
    assert_eq!(seen_by((gateway, 20_000)).unwrap(), gateway.to_string(), "a port of the host");
    let loopback = || seen_by((IpAddr::from([127, 0, 0, 1]), 20_000));
    assert!(loopback().is_err(), "the loopback interface of this machine is off");
    let from_client = inside(&dir.path().join("client"), move || {
        (seen_by((IpAddr::V4(web.address), 80)), seen_by((gateway, 20_000)))
    });
    let (direct, by_port) = from_client.join().unwrap();
    assert_eq!(direct.unwrap(), client.address.to_string());
    assert_eq!(by_port.unwrap(), gateway.to_string(), "the answer must come back the same way");
    let itself = inside(&dir.path().join("web"), move || seen_by((gateway, 20_000)));
    itself.join().unwrap().unwrap();

    // The agent restarts.
    let known = [("web".to_owned(), web.clone()), ("client".to_owned(), client.clone())];
    let restarted = Bridge::new("orch".into(), "10.9.0.0/24".parse().unwrap());
    let taken = restarted.restore(known.clone().into()).unwrap_err();
    assert!(taken.source().unwrap().to_string().contains("another agent"), "{taken}");
    drop(bridge);
    restarted.restore(known.into()).unwrap();
    restarted.detach("client").unwrap();
    assert_eq!(seen_by((gateway, 20_000)).unwrap(), gateway.to_string());
    let cut_off = inside(&dir.path().join("client"), move || UdpSocket::bind((client.address, 0)).is_err());
    assert!(cut_off.join().unwrap(), "the other one has lost its interface");
    restarted.detach("web").unwrap();
    assert!(!Path::new("/sys/class/net/orch").exists() || seen_by((gateway, 20_000)).is_err());
    for id in ["web", "client"] {
        namespace::remove(&dir.path().join(id)).unwrap();
    }
}

/// CVE-2020-8558.
#[test]
fn allocations_do_not_reach_what_listens_on_the_loopback_interface_of_the_host() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    run("ip link set lo up");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    namespace::create(&path).unwrap();
    let bridge = Bridge::new("orch".into(), "10.9.0.0/24".parse().unwrap());
    bridge.attach("a", &path, Vec::new()).unwrap();
    let listeners = ["127.0.0.1:7000", "10.9.0.1:7000"].map(|address| TcpListener::bind(address).unwrap());
    let reached = inside(&path, move || {
        // Sends packets for this address to the host instead of itself.
        run("ip address del 127.0.0.1/8 dev lo && ip route add 127.0.0.1 via 10.9.0.1 src $(hostname -I)");
        run("echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet");
        ["127.0.0.1:7000", "10.9.0.1:7000"]
            .map(|address: &str| TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1)).is_ok())
    });
    assert_eq!(reached.join().unwrap(), [false, true]);
    drop(listeners);
    bridge.detach("a").unwrap();
    namespace::remove(&path).unwrap();
}

#[test]
fn neighbours_reach_only_published_ports_unless_the_bridge_is_routed() {
    let own: Subnet = "10.9.0.0/24".parse().unwrap();
    for (subnet, is_routed) in [(Subnet::DEFAULT, false), (own, false), (own, true)] {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let [web, neighbour] = ["web", "neighbour"].map(|name| dir.path().join(name));
        [&web, &neighbour].into_iter().for_each(|path| assert!(namespace::create(path).unwrap()));
        run(&format!("ip link add lan type veth peer name lan netns {}", neighbour.display()));
        run("ip address add 10.8.0.1/24 dev lan && ip link set lan up");
        let join = "ip address add 10.8.0.2/24 dev lan && ip link set lan up && ip route add default via 10.8.0.1";
        inside(&neighbour, || run(join)).join().unwrap();
        let bridge = Bridge::new("orch".into(), subnet).routed(is_routed);
        let address = bridge.attach("web", &web, vec![("10.8.0.1:20000".parse().unwrap(), 80)]).unwrap().address;
        serve(&web, 80);
        serve(&neighbour, 80);

        let inward = inside(&neighbour, move || (seen_by(([10, 8, 0, 1], 20_000)), seen_by((address, 80))));
        let (by_port, direct) = inward.join().unwrap();
        assert_eq!((by_port.unwrap().as_str(), direct.is_ok()), ("10.8.0.2", is_routed));
        assert_eq!(inside(&web, || seen_by(([10, 8, 0, 2], 80))).join().unwrap().unwrap(), "10.8.0.1");
        bridge.detach("web").unwrap();
        [&web, &neighbour].into_iter().for_each(|path| namespace::remove(path).unwrap());
    }
}

#[test]
fn a_machine_routes_for_its_neighbours_only_if_it_did_before() {
    for was_router in [false, true] {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        std::fs::write("/proc/sys/net/ipv4/ip_forward", if was_router { "1" } else { "0" }).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let neighbour = |name: &str, network: u8| {
            let path = dir.path().join(name);
            assert!(namespace::create(&path).unwrap());
            run(&format!("ip link add {name} type veth peer name lan netns {}", path.display()));
            run(&format!("ip address add 10.{network}.0.1/24 dev {name} && ip link set {name} up"));
            let join = format!(
                "ip address add 10.{network}.0.2/24 dev lan && ip link set lan up && ip route add default via 10.{network}.0.1"
            );
            inside(&path, move || run(&join)).join().unwrap();
            path
        };
        let [outside, private] = [neighbour("outside", 7), neighbour("private", 8)];
        serve(&private, 80);
        let web = dir.path().join("web");
        assert!(namespace::create(&web).unwrap());
        let bridge = Bridge::new("orch".into(), Subnet::DEFAULT);
        bridge.attach("web", &web, Vec::new()).unwrap();
        let later = neighbour("later", 9);

        let reaches_private = |from: &Path| inside(from, || seen_by(([10, 8, 0, 2], 80))).join().unwrap().is_ok();
        assert_eq!([outside.as_path(), &web, &later].map(reaches_private), [was_router, true, true]);
        bridge.detach("web").unwrap();
        assert_eq!(reaches_private(&outside), was_router, "after the bridge is gone");
        [&outside, &private, &web, &later].into_iter().for_each(|path| namespace::remove(path).unwrap());
    }
}

/// A bridge with the allocation `web`, on a machine of this thread's own. The neighbour is 10.8.0.2, and sees it as 10.8.0.1.
struct Machine {
    bridge: Bridge,
    web: PathBuf,
    neighbour: PathBuf,
    dir: tempfile::TempDir,
}

impl Machine {
    fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let [web, neighbour] = ["web", "neighbour"].map(|name| dir.path().join(name));
        [&web, &neighbour].into_iter().for_each(|path| assert!(namespace::create(path).unwrap()));
        run(&format!("ip link add lan type veth peer name lan netns {}", neighbour.display()));
        run("ip address add 10.8.0.1/24 dev lan && ip link set lan up");
        inside(&neighbour, || run("ip address add 10.8.0.2/24 dev lan && ip link set lan up")).join().unwrap();
        let bridge = Bridge::new("orch".into(), "10.9.0.0/24".parse().unwrap());
        bridge.attach("web", &web, vec![("10.8.0.1:20000".parse().unwrap(), 80)]).unwrap();
        Self { bridge, web, neighbour, dir }
    }

    fn web_reaches(&self, address: &'static str) -> bool {
        let connect = move || TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(5)).is_ok();
        inside(&self.web, connect).join().unwrap()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for file in self.dir.path().read_dir().unwrap() {
            drop(namespace::remove(&file.unwrap().path()));
        }
    }
}

#[test]
fn neighbours_do_not_reach_a_port_at_a_loopback_address() {
    let machine = Machine::new();
    run("ip link set lo up");
    let local = machine.dir.path().join("local");
    namespace::create(&local).unwrap();
    machine.bridge.attach("local", &local, vec![("127.0.0.1:20001".parse().unwrap(), 80)]).unwrap();
    serve(&local, 80);
    seen_by(([127, 0, 0, 1], 20_001)).unwrap();
    let forged = inside(&machine.neighbour, || {
        run("ip address flush dev lo && ip route add 127.0.0.1 via 10.8.0.1 src 10.8.0.2");
        run("echo 1 > /proc/sys/net/ipv4/conf/lan/route_localnet");
        seen_by(([127, 0, 0, 1], 20_001))
    });
    assert!(forged.join().unwrap().is_err());
}

#[test]
fn a_firewall_that_refuses_by_default_lets_names_and_forwarded_packets_pass_and_nothing_else() {
    let machine = Machine::new();
    let _listeners = [53, 22].map(|port| TcpListener::bind(("10.9.0.1", port)).unwrap());
    for (path, port) in [(&machine.web, 80), (&machine.neighbour, 80), (&machine.neighbour, 25)] {
        serve(path, port);
    }
    run("iptables -A INPUT -p tcp --dport 22 -j REJECT && iptables -P INPUT DROP");
    run("iptables -A FORWARD -p tcp --dport 25 -j REJECT && iptables -A FORWARD -j REJECT");
    machine.bridge.pass_firewalls();
    let reached = ["10.9.0.1:53", "10.9.0.1:22", "10.8.0.2:80", "10.8.0.2:25"].map(|to| machine.web_reaches(to));
    assert_eq!(reached, [true, false, true, false]);
    inside(&machine.neighbour, || seen_by(([10, 8, 0, 1], 20_000))).join().unwrap().unwrap();
    machine.bridge.pass_firewalls();
    run("test $(iptables -S | grep -c orch) = 4");
    assert!(machine.bridge.firewall_warnings().is_empty());
    machine.bridge.detach("web").unwrap();
    run("! iptables -S | grep orch");
}

#[test]
fn a_firewall_with_its_own_table_is_named_with_the_command_that_opens_it() {
    let machine = Machine::new();
    let _names = TcpListener::bind("10.9.0.1:53").unwrap();
    serve(&machine.neighbour, 80);
    let warnings = || {
        machine.bridge.repair().unwrap();
        Vec::from_iter(machine.bridge.firewall_warnings())
    };
    run("nft add table inet own");
    for hook in ["input", "forward"] {
        run(&format!("nft 'add chain inet own {hook} {{ type filter hook {hook} priority 0; policy drop; }}'"));
    }
    assert_eq!(warnings().len(), 2);
    warnings().iter().for_each(|warning| run(warning.split('`').nth(3).unwrap()));
    assert!(warnings().is_empty() && machine.web_reaches("10.9.0.1:53") && machine.web_reaches("10.8.0.2:80"));

    run("nft 'add chain inet own last { type filter hook forward priority 1; }'");
    for (rule, count) in [("tcp dport 25 reject", 0), ("accept", 0), ("counter reject", 1), ("drop", 1)] {
        run(&format!("nft 'add rule inet own last {rule}'"));
        assert_eq!(warnings().len(), count, "{rule}");
        run("nft flush chain inet own last");
    }

    run("nft 'add table inet firewalld; add chain inet firewalld in { type filter hook input priority 10; }'");
    assert!(warnings()[0].contains("--zone=trusted --add-interface=orch"));
    run("nft 'add chain inet firewalld zones; add rule inet firewalld zones iifname orch accept'");
    assert!(warnings().is_empty());
}

#[test]
fn a_udp_flow_that_began_before_its_port_was_forwarded_reaches_the_allocation() {
    let machine = Machine::new();
    let port: SocketAddr = "10.8.0.1:8125".parse().unwrap();
    let statsd = machine.dir.path().join("statsd");
    let bind = |path: &Path| inside(path, || UdpSocket::bind("0.0.0.0:8125").unwrap()).join().unwrap();
    let sender = bind(&machine.neighbour);
    let arrives_at = |receiver: UdpSocket| {
        // A steady sender, for up to ten seconds.
        receiver.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
        (0..1000).any(|_| sender.send_to(b"1", port).is_ok() && receiver.recv(&mut [0]).is_ok())
    };
    assert!(arrives_at(UdpSocket::bind(port).unwrap()), "the flow is tracked as one to the host");
    namespace::create(&statsd).unwrap();
    machine.bridge.attach("statsd", &statsd, vec![(port, 8125)]).unwrap();
    assert!(arrives_at(bind(&statsd)));
}
