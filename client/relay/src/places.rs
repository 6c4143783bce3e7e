//! Limits the connections that need no identity: links without a finished handshake, and those to an `expose` port.

use std::net::IpAddr;

use parking_lot::Mutex;
use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) struct Places {
    max_places: usize,
    /// So that one host cannot displace all others.
    max_per_source: usize,
    /// The source of each connection, the oldest first.
    open: Mutex<Vec<(IpAddr, oneshot::Sender<()>)>>,
}

impl Places {
    pub(crate) fn new((max_places, max_per_source): (usize, usize)) -> Self {
        Self { max_places, max_per_source, open: Mutex::default() }
    }

    /// Returns a place, which closes when a newer connection takes it. Dropping it frees it.
    ///
    /// The oldest gives way, not the newest: tasks share the address of their node, so idle connections of one tenant would
    /// otherwise keep out those of all.
    pub(crate) fn begin(&self, source: IpAddr) -> oneshot::Receiver<()> {
        let mut open = self.open.lock();
        open.retain(|(_, place)| !place.is_closed());
        let mut own = open.iter().enumerate().filter(|(_, (other, _))| *other == source).map(|(position, _)| position);
        if let Some(oldest_own) = own.next()
            && own.count() + 1 >= self.max_per_source
        {
            open.remove(oldest_own);
        } else if open.len() >= self.max_places {
            open.remove(0);
        }
        let (place, holder) = oneshot::channel();
        open.push((source, place));
        holder
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    /// The positions of the places that are still held.
    fn held(places: &mut [oneshot::Receiver<()>]) -> Vec<usize> {
        (0..places.len()).filter(|position| places[*position].try_recv() == Err(TryRecvError::Empty)).collect()
    }

    #[test]
    fn a_new_handshake_displaces_the_oldest_of_its_source_or_else_of_all() {
        let handshakes = Places::new((1000, 250));
        let begin = |host, count| (0..count).map(|_| handshakes.begin([10, 0, 0, host].into())).collect::<Vec<_>>();
        let mut first = begin(1, 2);
        let mut flood = begin(2, 1250);
        assert_eq!(held(&mut flood), (1000..1250).collect::<Vec<_>>());
        assert_eq!(held(&mut first), [0, 1]);
        let _others = [begin(3, 250), begin(4, 250), begin(5, 249)];
        assert_eq!(held(&mut first), [1]);
        drop(flood);
        let _newer = begin(6, 250);
        assert_eq!(held(&mut first), [1]);
    }
}
