//! Requests to the kernel's network stack.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_sys::{Socket, SocketAddr, protocols};

/// Room for answers, in bytes.
const BUFFER: usize = 64 << 10;

/// Send buffer for batches with thousands of entries.
const SEND_BUFFER: usize = 4 << 20;

/// A connection to one subsystem of the kernel, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(crate) struct Netlink {
    socket: Socket,
    sequence: u32,
}

impl Netlink {
    /// For links, addresses and routes.
    pub(crate) fn route() -> io::Result<Self> {
        Self::open(protocols::NETLINK_ROUTE)
    }

    /// For packet filters and address translation.
    pub(crate) fn netfilter() -> io::Result<Self> {
        let netlink = Self::open(protocols::NETLINK_NETFILTER)?;
        // Root may exceed the system's limit.
        let size = nix::sys::socket::sockopt::SndBufForce;
        nix::sys::socket::setsockopt(&netlink.socket, size, &SEND_BUFFER)?;
        Ok(netlink)
    }

    fn open(protocol: isize) -> io::Result<Self> {
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self { socket, sequence: 0 })
    }

    /// Sends a request and waits for the kernel's acknowledgement.
    pub(crate) fn request<T>(&mut self, message: T, flags: u16) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.batch::<T>(vec![(message, flags)], 0)
    }

    /// Sends messages together. The kernel acknowledges the one at the position `acknowledged`, and reports the first that fails.
    pub(crate) fn batch<T>(&mut self, messages: Vec<(T, u16)>, acknowledged: usize) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        let mut bytes = Vec::new();
        let first = self.sequence + 1;
        let mut awaited = 0;
        for (position, (message, flags)) in messages.into_iter().enumerate() {
            self.sequence += 1;
            let mut header = NetlinkHeader::default();
            header.flags = NLM_F_REQUEST | flags;
            if position == acknowledged {
                header.flags |= NLM_F_ACK;
                awaited = self.sequence;
            }
            header.sequence_number = self.sequence;
            let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
            message.finalize();
            let start = bytes.len();
            // Messages begin at multiples of four bytes.
            bytes.resize(start + message.buffer_len().next_multiple_of(4), 0);
            message.serialize(&mut bytes[start..]);
        }
        self.send(&bytes)?;
        self.wait::<T>(first, awaited)
    }

    /// Sends a question and passes each record of the answer to `take`.
    pub(crate) fn list<T>(&mut self, question: T, mut take: impl FnMut(T)) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.sequence += 1;
        let mut header = NetlinkHeader::default();
        // A question that has one answer ends with the acknowledgement.
        header.flags = NLM_F_REQUEST | NLM_F_DUMP | NLM_F_ACK;
        header.sequence_number = self.sequence;
        let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(question));
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.send(&bytes)?;
        self.receive(|answer: NetlinkMessage<T>| match answer.payload {
            NetlinkPayload::InnerMessage(record) => {
                take(record);
                None
            }
            NetlinkPayload::Done(_) => Some(Ok(())),
            NetlinkPayload::Error(error) if error.code.is_none() => Some(Ok(())),
            NetlinkPayload::Error(error) => Some(Err(error.to_io())),
            _ => None,
        })
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        self.socket.send(bytes, 0).map(drop)
    }

    fn wait<T: NetlinkDeserializable>(&self, first: u32, sequence: u32) -> io::Result<()> {
        self.receive(|answer: NetlinkMessage<T>| match &answer.payload {
            // Further errors of an earlier batch.
            _ if answer.header.sequence_number < first => None,
            NetlinkPayload::Error(error) if error.code.is_some() => Some(Err(error.to_io())),
            // An acknowledgement is an error without a code.
            NetlinkPayload::Error(_) if answer.header.sequence_number == sequence => Some(Ok(())),
            _ => None,
        })
    }

    /// Passes the kernel's answers to `take` until that returns a result.
    fn receive<T: NetlinkDeserializable>(
        &self,
        mut take: impl FnMut(NetlinkMessage<T>) -> Option<io::Result<()>>,
    ) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(BUFFER);
        loop {
            buffer.clear();
            self.socket.recv(&mut buffer, 0)?;
            let mut rest = &buffer[..];
            while !rest.is_empty() {
                let answer = NetlinkMessage::<T>::deserialize(rest).map_err(io::Error::other)?;
                let length = usize::try_from(answer.header.length).unwrap_or(0).next_multiple_of(4);
                if let Some(result) = take(answer) {
                    return result;
                }
                rest = rest.get(length.max(1)..).unwrap_or_default();
            }
        }
    }
}
