//! Passes the datagrams of tasks on. A flow keeps its instance until it is silent, or that instance should get no more.

use std::collections::HashMap;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddrV4, UdpSocket as StdUdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Weak};

use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrIn, recvmsg};
use orch_model::AllocId;
use orch_proxy::backend::Backend;
use orch_proxy::connect::{Dialer as _, LOST_AFTER};
use orch_proxy::dispatch::FailedAttempt;
use orch_proxy::mesh::Callee;
use orch_proxy::meter::MeteredRequest;
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::call::{Attempt, CallFailure, refusal};
use super::caller::Caller;
use super::dialer::MeshDialer;
use super::route::Route;
use super::target::{Target, Targets};
use crate::mesh::flows::{self, DATAGRAM_PORT, Datagram, FLOW_TIMEOUT, Flows, MAX_FLOWS, QUEUE};

/// The address of the task, and the one that it has called.
type FlowKey = (SocketAddrV4, SocketAddrV4);

/// Reads the datagrams of one allocation from the newest of `sockets`, until their sender is dropped.
///
/// Each start of the agent brings a new socket. The flows go on, so that they keep their instances.
pub(crate) async fn serve(caller: Arc<Caller>, mut sockets: mpsc::Receiver<StdUdpSocket>) -> io::Result<()> {
    let Some(first) = sockets.recv().await else { return Ok(()) };
    let mut socket = UdpSocket::from_std(first)?;
    let member = Arc::clone(&caller.member);
    let mut targets = Targets::new(Arc::clone(&caller));
    let channels = Arc::new(Channels { caller, open: Mutex::default() });
    let mut queues: HashMap<FlowKey, mpsc::Sender<Datagram>> = HashMap::new();
    let mut running = JoinSet::new();
    loop {
        let received = tokio::select! {
            received = socket.async_io(Interest::READABLE, || receive(&socket, &member.flows)) => received,
            Some(ended) = running.join_next() => {
                if let Ok(key) = ended && queues.get(&key).is_some_and(mpsc::Sender::is_closed) {
                    queues.remove(&key);
                }
                continue;
            }
            next = sockets.recv() => {
                let Some(next) = next else {
                    member.flows.reader_ended.notify_waiters();
                    return Ok(());
                };
                socket = UdpSocket::from_std(next)?;
                continue;
            }
        };
        let Some(datagram) = received.ok().flatten().and_then(|datagram| member.send_if_reply(datagram)) else {
            continue;
        };
        let key = (datagram.source, datagram.destination);
        if queues.get(&key).is_none_or(mpsc::Sender::is_closed) {
            let Some(target) = targets.get(datagram.destination).filter(|_| running.len() < MAX_FLOWS) else {
                continue;
            };
            let (sender, queue) = mpsc::channel(QUEUE);
            queues.insert(key, sender);
            running.spawn(run_flow(key, target, Arc::clone(&channels), queue));
        }
        // A full queue drops datagrams.
        drop(queues.get(&key).map(|queue| queue.try_send(datagram)));
    }
}

/// `None` if the datagram is dropped. The buffer is on the stack, so that an idle allocation has none.
fn receive(socket: &UdpSocket, flows: &Flows) -> io::Result<Option<Datagram>> {
    let mut payload = [0; 1 << 16];
    let mut parts = [IoSliceMut::new(&mut payload)];
    let mut control = nix::cmsg_space!(nix::libc::sockaddr_in);
    let received = recvmsg::<SockaddrIn>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
    let destination = received.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv4OrigDstAddr(address) => Some(SockaddrIn::from(address)),
        _ => None,
    });
    let length = received.bytes;
    let addresses = received.address.zip(destination);
    Ok(addresses.and_then(|(source, destination)| flows.queued(source.into(), destination.into(), &payload[..length])))
}

async fn run_flow(
    key: FlowKey,
    target: Arc<Target>,
    channels: Arc<Channels>,
    mut queue: mpsc::Receiver<Datagram>,
) -> FlowKey {
    let mut unsent = queue.recv().await;
    while let Some(first) = unsent
        && let Some(route) = target.route().await
        && let Some((instance, _in_flight)) = Box::pin(target.connect(&*channels, &route)).await
    {
        drop(route);
        unsent = instance.carry(key, &target, first, &mut queue).await;
    }
    key
}

/// The instance of a flow.
struct FlowInstance {
    id: String,
    port: u16,
    channel: Arc<Channel>,
}

impl FlowInstance {
    /// Returns `None` when the flow is silent, or else the first datagram that needs another instance.
    async fn carry(
        &self,
        key: FlowKey,
        target: &Target,
        first: Datagram,
        queue: &mut mpsc::Receiver<Datagram>,
    ) -> Option<Datagram> {
        let ports = (key.0.port(), self.port);
        let flows = &self.channel.flows;
        let send = |mut datagram: Datagram| {
            flows.lock().insert(ports, (key, Instant::now()));
            datagram.destination.set_port(self.port);
            drop(self.channel.queue.try_send(datagram));
        };
        let is_current = || {
            !self.channel.queue.is_closed()
                && target.known_route().is_some_and(|route| route.rule.is_ok() && route.callees.contains_key(&self.id))
        };
        let deadline =
            || flows.lock().get(&ports).map(|(_, last)| *last + FLOW_TIMEOUT).filter(|end| *end > Instant::now());
        send(first);
        let unsent = loop {
            let Some(deadline) = deadline() else { break None };
            match timeout_at(deadline, queue.recv()).await {
                Ok(Some(datagram)) if is_current() => send(datagram),
                Ok(unsent) => break unsent,
                // A reply may have put the deadline off.
                Err(_elapsed) => {}
            }
        };
        flows.lock().remove(&ports);
        unsent
    }
}

/// The flows of a channel by the ports of task and instance, each with the time of its last datagram in either direction.
type ChannelFlows = Arc<Mutex<HashMap<(u16, u16), (FlowKey, Instant)>>>;

/// The caller's end of a channel. It closes with its last flow.
struct Channel {
    queue: mpsc::Sender<Datagram>,
    flows: ChannelFlows,
    /// `None` while the channel is being opened.
    opened: watch::Receiver<Option<Result<(), String>>>,
}

impl Channel {
    fn open(dialer: MeshDialer) -> Self {
        let (queue, datagrams) = mpsc::channel(QUEUE);
        let (result, opened) = watch::channel(None);
        let flows = ChannelFlows::default();
        let channel = Self { queue, flows: Arc::clone(&flows), opened };
        tokio::spawn(async move {
            let stream = dialer.dial(LOST_AFTER).await;
            result.send_replace(Some(stream.as_ref().map(drop).map_err(ToString::to_string)));
            // Only replies pass: the callee must not reach other ports of its caller through the channel.
            let receive = |instance_port, task_port, payload: &[u8]| {
                if let Some(closed_port) = flows::refused_port(instance_port, payload) {
                    if let Some(((task, called), _)) = flows.lock().get(&(task_port, closed_port)) {
                        dialer.caller.member.flows.deliver_refusal(*task, *called);
                    }
                } else if let Some(((task, called), last)) = flows.lock().get_mut(&(task_port, instance_port)) {
                    *last = Instant::now();
                    dialer.caller.member.flows.deliver(*called, *task, payload);
                }
            };
            flows::exchange(stream?, datagrams, receive).await
        });
        channel
    }
}

/// The channels of one caller, by callee.
struct Channels {
    caller: Arc<Caller>,
    open: Mutex<HashMap<AllocId, Weak<Channel>>>,
}

impl Channels {
    fn to(&self, callee: Callee, route: &Route) -> Arc<Channel> {
        let mut open = self.open.lock();
        if let Some(channel) =
            open.get(&callee.alloc).and_then(Weak::upgrade).filter(|channel| !channel.queue.is_closed())
        {
            return channel;
        }
        let callee = Callee { port: DATAGRAM_PORT, ..callee };
        let channel = Arc::new(Channel::open(MeshDialer {
            caller: Arc::clone(&self.caller),
            callee,
            edge: Arc::clone(&route.edge),
        }));
        open.retain(|_, other| other.strong_count() > 0);
        open.insert(callee.alloc, Arc::downgrade(&channel));
        channel
    }
}

impl Attempt for Channels {
    type Answer = FlowInstance;

    async fn attempt(
        &self,
        route: &Route,
        backend: &Backend,
        metered: &mut MeteredRequest,
    ) -> Result<FlowInstance, FailedAttempt<CallFailure>> {
        let callee = *route.callees.get(&backend.id).ok_or(FailedAttempt::Refused)?;
        let channel = self.to(callee, route);
        let opened = channel.opened.clone().wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        opened
            .ok_or(FailedAttempt::Refused)?
            .map_err(|error| refusal(io::Error::other(error), route, backend, metered))?;
        // A datagram needs no answer.
        metered.excuse();
        Ok(FlowInstance { id: backend.id.clone(), port: callee.port, channel })
    }

    /// The sender of a datagram has no way to take it back.
    fn is_abandoned(&self) -> bool {
        false
    }
}
