//! Limits the incoming links without a finished handshake. Anybody who reaches the port can open them.

use std::net::IpAddr;

use parking_lot::Mutex;
use tokio::sync::oneshot;

const MAX_HANDSHAKES: usize = 1000;
/// So that one host cannot displace all others.
const MAX_PER_SOURCE: usize = 250;

/// The source of each unfinished handshake, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Handshakes(Mutex<Vec<(IpAddr, oneshot::Sender<()>)>>);

impl Handshakes {
    /// Returns a place, which closes when a newer handshake takes it. Dropping it frees it.
    ///
    /// The oldest gives way, not the newest: tasks share the address of their node, so idle connections of one tenant would
    /// otherwise keep out the links of all.
    pub(super) fn begin(&self, source: IpAddr) -> oneshot::Receiver<()> {
        let mut open = self.0.lock();
        open.retain(|(_, place)| !place.is_closed());
        let mut own = open.iter().enumerate().filter(|(_, (other, _))| *other == source).map(|(position, _)| position);
        let oldest_own = own.next().filter(|_| own.count() + 1 >= MAX_PER_SOURCE);
        if let Some(displaced) = oldest_own.or((open.len() >= MAX_HANDSHAKES).then_some(0)) {
            open.remove(displaced);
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
        let handshakes = Handshakes::default();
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
