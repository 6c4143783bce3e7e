//! A web server of one file that supports ranges, and records where each download began.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;

/// Serves the file under every path, until the process ends.
#[derive(Debug, Clone)]
pub struct FileServer {
    pub address: SocketAddr,
    content: Arc<[u8]>,
    offsets: Arc<Mutex<Vec<usize>>>,
}

impl FileServer {
    pub fn start(content: &[u8]) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let server = Self { address: listener.local_addr()?, content: content.into(), offsets: Arc::default() };
        let shared = server.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = shared.clone();
                // Clients may go away.
                std::thread::spawn(move || drop(server.answer(stream)));
            }
        });
        Ok(server)
    }

    /// The first byte of each download so far.
    pub fn offsets(&self) -> Vec<usize> {
        self.offsets.lock().clone()
    }

    fn answer(&self, mut stream: TcpStream) -> Result<()> {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let offset_in =
            |line: String| line.to_lowercase().strip_prefix("range: bytes=")?.strip_suffix('-')?.parse().ok();
        let offset: usize = lines.filter_map(offset_in).last().unwrap_or(0);
        self.offsets.lock().push(offset);
        let rest = self.content.get(offset..).unwrap_or_default();
        let total = self.content.len();
        let status = match offset {
            0 => "200 OK".to_owned(),
            _ => format!("206 Partial Content\r\nContent-Range: bytes {offset}-{}/{total}", total - 1),
        };
        let head =
            format!("HTTP/1.1 {status}\r\nETag: \"1\"\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", rest.len());
        stream.write_all(head.as_bytes())?;
        Ok(stream.write_all(rest)?)
    }
}
