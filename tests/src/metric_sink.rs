//! A server of statsd, statsite or DogStatsD that remembers the lines it gets.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::thread;

use anyhow::Result;
use parking_lot::Mutex;

/// Listens until the process ends.
#[derive(Debug)]
pub struct MetricSink {
    pub address: SocketAddr,
    lines: Arc<Mutex<Vec<String>>>,
}

impl MetricSink {
    pub fn udp() -> Result<Self> {
        let socket = UdpSocket::bind((crate::address::claim(), 0))?;
        let sink = Self { address: socket.local_addr()?, lines: Arc::default() };
        let lines = Arc::clone(&sink.lines);
        thread::spawn(move || {
            let mut datagram = vec![0; 1 << 16];
            while let Ok(size) = socket.recv(&mut datagram) {
                lines.lock().extend(String::from_utf8_lossy(&datagram[..size]).lines().map(str::to_owned));
            }
        });
        Ok(sink)
    }

    pub fn tcp() -> Result<Self> {
        let listener = TcpListener::bind((crate::address::claim(), 0))?;
        let sink = Self { address: listener.local_addr()?, lines: Arc::default() };
        let lines = Arc::clone(&sink.lines);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                BufReader::new(stream).lines().map_while(Result::ok).for_each(|line| lines.lock().push(line));
            }
        });
        Ok(sink)
    }

    /// All lines so far that begin with `prefix`.
    pub fn lines(&self, prefix: &str) -> Vec<String> {
        self.lines.lock().iter().filter(|line| line.starts_with(prefix)).cloned().collect()
    }
}
