//! A relay of TCP connections that behaves like a mobile link: slow, late, and not always there.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;

/// Bytes that travel together, as in a packet.
const PACKET_BYTES: usize = 1400;

/// The speed of a link.
#[derive(Debug, Clone, Copy, Default)]
pub struct Speed {
    /// In each direction, for all connections together; 0 for no limit.
    pub bytes_per_second: u32,
    pub round_trip: Duration,
}

/// Clones control the same link.
#[derive(Debug, Clone, Default)]
pub struct Link(Arc<Mutex<LinkState>>);

#[derive(Debug, Default)]
struct LinkState {
    speed: Speed,
    is_down: bool,
    sockets: Vec<TcpStream>,
    /// When each direction is free for the next packet.
    free_at: [Option<Instant>; 2],
}

impl Link {
    /// Relays connections to `listen` on to `target`, until the process ends.
    pub fn carry(&self, listen: SocketAddr, target: SocketAddr) -> Result<()> {
        let listener = TcpListener::bind(listen).with_context(|| listen.to_string())?;
        let link = self.clone();
        // A connection that cannot be relayed is closed, which its client notices.
        thread::spawn(move || listener.incoming().flatten().for_each(|near| drop(link.relay(near, target))));
        Ok(())
    }

    pub fn set_speed(&self, speed: Speed) {
        self.0.lock().speed = speed;
    }

    /// Ends all connections.
    pub fn interrupt(&self) {
        let mut state = self.0.lock();
        state.free_at = [None; 2];
        state.sockets.drain(..).for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
    }

    /// Ends all connections, and new ones until [`Self::restore`].
    pub fn cut(&self) {
        self.0.lock().is_down = true;
        self.interrupt();
    }

    pub fn restore(&self) {
        self.0.lock().is_down = false;
    }

    fn relay(&self, near: TcpStream, target: SocketAddr) -> Result<()> {
        let far = TcpStream::connect(target)?;
        let mut state = self.0.lock();
        anyhow::ensure!(!state.is_down, "the link is down");
        state.sockets.extend([near.try_clone()?, far.try_clone()?]);
        self.pump(near.try_clone()?, far.try_clone()?, 0)?;
        self.pump(far, near, 1)
    }

    fn pump(&self, mut from: TcpStream, mut to: TcpStream, direction: usize) -> Result<()> {
        to.set_nodelay(true)?;
        let link = self.clone();
        let (sent, in_flight) = mpsc::channel();
        thread::spawn(move || {
            let mut packet = [0; PACKET_BYTES];
            while let Ok(length @ 1..) = from.read(&mut packet) {
                let (departure, arrival) = link.schedule(direction, length);
                thread::sleep(departure.saturating_duration_since(Instant::now()));
                if sent.send((arrival, packet.iter().copied().take(length).collect::<Vec<u8>>())).is_err() {
                    return;
                }
            }
        });
        thread::spawn(move || {
            for (arrival, packet) in in_flight {
                thread::sleep(arrival.saturating_duration_since(Instant::now()));
                if to.write_all(&packet).is_err() {
                    break;
                }
            }
            drop(to.shutdown(Shutdown::Write));
        });
        Ok(())
    }

    /// When a packet has been sent, and when it arrives.
    fn schedule(&self, direction: usize, length: usize) -> (Instant, Instant) {
        let mut state = self.0.lock();
        let now = Instant::now();
        let Speed { bytes_per_second, round_trip } = state.speed;
        let sending = Duration::from_secs(length as u64).checked_div(bytes_per_second).unwrap_or_default();
        let Some(free_at) = state.free_at.get_mut(direction) else { return (now, now) };
        let departure = *free_at.insert(free_at.unwrap_or(now).max(now) + sending);
        (departure, departure + round_trip / 2)
    }
}
