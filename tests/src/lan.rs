//! Several machines on one: network namespaces on a switch. Nothing of them is seen outside, or outlives the test.

use std::fs::File;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::process::Command;

use anyhow::{Result, ensure};
use nix::sched::{CloneFlags, setns, unshare};
use socket2::{Domain, Protocol, Socket, Type};

/// The switch. The thread that has created it is a machine on it, with [`Lan::ADDRESS`] and `fd77::1`.
#[derive(Debug)]
pub struct Lan(());

/// A machine with the addresses `10.77.0.N` and `fd77::N`.
#[derive(Debug)]
pub struct Machine {
    pub ip: Ipv4Addr,
    namespace: File,
    /// Set for a machine behind NAT.
    pub router: Option<Box<Machine>>,
}

impl Lan {
    pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

    /// Moves this thread, and all that it starts, into a new network.
    pub fn enter() -> Result<Self> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        shell(&format!("ip link add lan address 02:00:00:00:00:01 type bridge; {}", configuration(1)))?;
        Ok(Self(()))
    }

    /// Connects a machine, with a number from 2 to 9.
    pub fn machine(&self, number: u8) -> Result<Machine> {
        let machine = Machine::new(Ipv4Addr::new(10, 77, 0, number))?;
        let path = machine.path();
        shell(&format!("ip link add port{number} up master lan type veth peer name lan netns {path}"))?;
        machine.shell(&format!("{}; ip route add default via {}", configuration(number), Self::ADDRESS))?;
        Ok(machine)
    }

    /// Connects a router that masquerades, and returns the machine behind it. As in homes, all have the same address.
    pub fn machine_behind_nat(&self, number: u8) -> Result<Machine> {
        let router = self.machine(number)?;
        let machine = Machine::new(Ipv4Addr::new(192, 168, 0, 2))?;
        router.shell(&format!(
            "ip link add home up type veth peer name lan netns {}; ip address add 192.168.0.1/24 dev home
             echo 1 > /proc/sys/net/ipv4/ip_forward
             iptables -t nat -A POSTROUTING -o lan -j MASQUERADE",
            machine.path()
        ))?;
        machine.shell(
            "ip address add 192.168.0.2/24 dev lan; ip link set lan up; ip link set lo up
             ip route add default via 192.168.0.1",
        )?;
        Ok(Machine { router: Some(Box::new(router)), ..machine })
    }
}

impl Machine {
    fn new(ip: Ipv4Addr) -> Result<Self> {
        let created = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            own_namespace()
        });
        Ok(Self { ip, namespace: created.join().expect("no panic")?, router: None })
    }

    /// The network of a process, such as a task, that has the address `ip`.
    pub fn of_process(pid: i32, ip: Ipv4Addr) -> Result<Self> {
        Ok(Self { ip, namespace: File::open(format!("/proc/{pid}/ns/net"))?, router: None })
    }

    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd())
    }

    /// Runs `work` on this machine. Processes that it starts and sockets that it opens stay there.
    pub fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        let before = own_namespace().expect("a thread has a namespace");
        setns(&self.namespace, CloneFlags::CLONE_NEWNET).expect("root can enter a namespace");
        let result = work();
        setns(before, CloneFlags::CLONE_NEWNET).expect("root can enter a namespace");
        result
    }

    pub fn shell(&self, script: &str) -> Result<String> {
        self.within(|| shell(script))
    }

    pub fn plug_in(&self) -> Result<()> {
        shell(&format!("ip link set port{} master lan", self.ip.octets()[3])).map(drop)
    }

    /// Pulls its cable.
    pub fn unplug(&self) -> Result<()> {
        shell(&format!("ip link set port{} nomaster", self.ip.octets()[3])).map(drop)
    }
}

/// Reads the packets that pass the switch.
#[derive(Debug)]
pub struct Capture(Socket);

impl Capture {
    /// Call it on the thread of [`Lan::enter`].
    pub fn start() -> Result<Self> {
        const ETH_P_ALL: u16 = 3;
        let all_protocols = Protocol::from(i32::from(ETH_P_ALL.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(all_protocols))?;
        Ok(Self(socket))
    }

    /// Whether a packet since the last call has contained `text`.
    pub fn has_seen(&self, text: &str) -> bool {
        let mut packet = vec![0; 1 << 16];
        let mut has_seen = false;
        while let Ok(length) = (&self.0).read(&mut packet) {
            has_seen |= packet[..length].windows(text.len()).any(|part| part == text.as_bytes());
        }
        has_seen
    }
}

fn own_namespace() -> Result<File> {
    Ok(File::open("/proc/thread-self/ns/net")?)
}

fn configuration(number: u8) -> String {
    format!(
        "ip address add 10.77.0.{number}/24 dev lan; ip address add fd77::{number}/64 dev lan nodad; \
         ip link set lan up; ip link set lo up"
    )
}

/// Runs a script up to its first error, and returns its trimmed output.
pub fn shell(script: &str) -> Result<String> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "{script}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
