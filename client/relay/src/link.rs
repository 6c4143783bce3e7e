//! Messages between agent and relay, over a Unix socket: a length of four bytes that may carry descriptors, then JSON.
//!
//! Both sides are the same version of the program: a new one starts a relay of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};

use orch_catalog::ChangedServices;
use orch_model::load::{MeteredService, ServiceTraffic};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::listener::Purpose;

/// Room for the descriptors of one listener.
const ANCILLARY_BYTES: usize = rustix::cmsg_space!(ScmRights(2));
/// Messages that were read and wait to be handled.
const QUEUE: usize = 64;

/// A message of the agent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Instruction {
    /// Serve the sockets that come with this message, in place of earlier ones with this ID.
    Listen {
        id: String,
        purpose: Purpose,
    },
    /// Close all listeners but these.
    Retain(BTreeSet<String>),
    /// The namespaces of the jobs behind addresses.
    Owners(BTreeMap<IpAddr, String>),
    Services(ChangedServices),
    /// The metered services that upstreams name.
    Metered(Vec<MeteredService>),
    NodeAddress {
        name: String,
        address: Option<IpAddr>,
    },
}

/// A message of the relay.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Send these services, and each change. Replaces the earlier list. Those with version 0 are unknown to the relay.
    Follow(BTreeMap<String, u64>),
    NodeAddress(String),
    /// Pass this report on to the leader.
    Traffic(Vec<ServiceTraffic>),
}

/// One end of a connection, which receives messages of type `T`.
pub(crate) struct Link<T> {
    writer: OwnedWriteHalf,
    received: mpsc::Receiver<(T, Vec<OwnedFd>)>,
    _reader: AbortOnDropHandle<()>,
}

impl<T: DeserializeOwned + Send + 'static> Link<T> {
    pub(crate) fn new(stream: UnixStream) -> Self {
        let (mut reader, writer) = stream.into_split();
        let (sender, received) = mpsc::channel(QUEUE);
        let read_all = async move {
            while let Ok(message) = read(&mut reader).await {
                if sender.send(message).await.is_err() {
                    return;
                }
            }
        };
        Self { writer, received, _reader: AbortOnDropHandle::new(tokio::spawn(read_all)) }
    }

    /// The next message; `None` once the other side is gone. Safe to cancel.
    pub(crate) async fn receive(&mut self) -> Option<(T, Vec<OwnedFd>)> {
        self.received.recv().await
    }

    pub(crate) async fn send(&mut self, message: &impl Serialize, descriptors: &[OwnedFd]) -> io::Result<()> {
        let body = serde_json::to_vec(message)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();
        let stream = self.writer.as_ref();
        let send_length = || {
            let descriptors: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
            let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
            let mut ancillary = SendAncillaryBuffer::new(&mut space);
            ancillary.push(SendAncillaryMessage::ScmRights(&descriptors));
            Ok(sendmsg(stream, &[IoSlice::new(&length)], &mut ancillary, SendFlags::NOSIGNAL)?)
        };
        let sent = stream.async_io(Interest::WRITABLE, send_length).await?;
        self.writer.write_all(&length[sent..]).await?;
        self.writer.write_all(&body).await
    }
}

async fn read<T: DeserializeOwned>(reader: &mut OwnedReadHalf) -> io::Result<(T, Vec<OwnedFd>)> {
    let (mut length, mut descriptors) = ([0; 4], Vec::new());
    let stream = reader.as_ref();
    let read_length = || {
        let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let received = recvmsg(stream, &mut [IoSliceMut::new(&mut length)], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
        for message in ancillary.drain() {
            if let RecvAncillaryMessage::ScmRights(rights) = message {
                descriptors.extend(rights);
            }
        }
        Ok(received.bytes)
    };
    let received = stream.async_io(Interest::READABLE, read_length).await?;
    reader.read_exact(&mut length[received..]).await?;
    let mut body = Vec::new();
    reader.take(u32::from_be_bytes(length).into()).read_to_end(&mut body).await?;
    Ok((serde_json::from_slice(&body)?, descriptors))
}
