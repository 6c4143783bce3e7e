//! Limits the incoming links without a finished handshake. Anybody who reaches the port can open them.

use std::io;
use std::net::IpAddr;

use parking_lot::Mutex;

const MAX_HANDSHAKES: usize = 1000;
/// So that one host cannot keep all others out.
const MAX_PER_SOURCE: usize = 250;

/// The source of each unfinished handshake.
#[derive(Debug, Default)]
pub(super) struct Handshakes(Mutex<Vec<IpAddr>>);

pub(super) struct HandshakePermit<'a>(&'a Handshakes, IpAddr);

impl Handshakes {
    pub(super) fn begin(&self, source: IpAddr) -> io::Result<HandshakePermit<'_>> {
        let mut open = self.0.lock();
        if open.len() >= MAX_HANDSHAKES || open.iter().filter(|other| **other == source).count() >= MAX_PER_SOURCE {
            return Err(io::Error::other("too many unfinished handshakes"));
        }
        open.push(source);
        Ok(HandshakePermit(self, source))
    }
}

impl Drop for HandshakePermit<'_> {
    fn drop(&mut self) {
        let mut open = self.0.0.lock();
        if let Some(position) = open.iter().position(|other| *other == self.1) {
            open.swap_remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_gets_a_quarter_of_the_handshakes() {
        let handshakes = Handshakes::default();
        let take_all = |host| std::iter::from_fn(|| handshakes.begin([10, 0, 0, host].into()).ok()).collect::<Vec<_>>();
        let held = [1, 2, 3, 4, 5].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [250, 250, 250, 250, 0]);
        drop(held);
        assert_eq!(take_all(5).len(), 250);
    }
}
