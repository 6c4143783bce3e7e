//! Blocking queries as streams.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::Instant;

use super::{Client, Error, QueryMeta, QueryOptions};

/// Shortest time between two requests without a change. Endpoints that do not block would be asked in a busy loop.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(16);

impl Client {
    /// Repeats a read as a blocking query, and yields its result each time its index has changed.
    ///
    /// The first item is the present result, unless `options.index` is its index. Changes between two polls are merged.
    /// Every error is yielded. After a [temporary](super::ErrorKind::is_temporary) error the stream retries with
    /// backoff, after any other error it ends.
    pub fn watch<'a, T, Read, Reading>(
        &self,
        options: QueryOptions,
        read: Read,
    ) -> BoxStream<'a, Result<(T, QueryMeta), Error>>
    where
        T: Send + 'a,
        Read: FnMut(Self, QueryOptions) -> Reading + Send + 'a,
        Reading: Future<Output = Result<(T, QueryMeta), Error>> + Send + 'a,
    {
        let watch = Watch { client: self.clone(), options, backoff: FIRST_BACKOFF, due: Some(Instant::now()) };
        let results = stream::unfold((watch, read), |(mut watch, mut read)| async move {
            loop {
                tokio::time::sleep_until(watch.due?).await;
                let started = Instant::now();
                let result = read(watch.client.clone(), watch.options.clone()).await;
                if watch.advance(started, result.as_ref().map(|(_, meta)| meta.index)) {
                    return Some((result, (watch, read)));
                }
            }
        });
        results.fuse().boxed()
    }
}

struct Watch {
    client: Client,
    /// Its index is the index of the last result.
    options: QueryOptions,
    /// Longest delay after the next failure.
    backoff: Duration,
    /// Time of the next request; `None` once the stream has ended.
    due: Option<Instant>,
}

impl Watch {
    /// Schedules the next request, and returns whether the outcome of the last request is to be yielded.
    fn advance(&mut self, started: Instant, outcome: Result<u64, &Error>) -> bool {
        match outcome {
            Ok(index) => {
                // Index 0 does not block. A lower index counts as a change: Nomad's goes back with a restored backup.
                let is_changed = std::mem::replace(&mut self.options.index, index.max(1)) != index.max(1);
                self.backoff = FIRST_BACKOFF;
                self.due = Some(if is_changed { started } else { started + IDLE_INTERVAL });
                is_changed
            }
            Err(error) => {
                self.due = error.kind().is_temporary().then(|| Instant::now() + with_jitter(self.backoff));
                self.backoff = MAX_BACKOFF.min(self.backoff * 2);
                true
            }
        }
    }
}

/// Between half of `delay` and all of it.
fn with_jitter(delay: Duration) -> Duration {
    let random = RandomState::new().hash_one(delay).to_le_bytes()[0];
    delay / 2 + delay * u32::from(random) / 512
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;
    use crate::client::{Config, ErrorKind};

    /// Watches a read that returns these indexes or statuses in turn, and then status 403.
    ///
    /// Returns the items, and the index and virtual time of each request.
    async fn watch(answers: &[Result<u64, u16>]) -> (Vec<Result<u64, ErrorKind>>, Vec<(u64, Duration)>) {
        let mut answers = answers.iter().copied();
        let mut requests = Vec::new();
        let start = Instant::now();
        let results = Client::new(Config::default()).watch(QueryOptions::default(), |_, options| {
            requests.push((options.index, start.elapsed()));
            std::future::ready(match answers.next().unwrap_or(Err(403)) {
                Ok(index) => Ok(((), QueryMeta { index, ..QueryMeta::default() })),
                Err(status) => Err(Error::status(StatusCode::from_u16(status).unwrap(), &http::HeaderMap::new(), b"")),
            })
        });
        let items = results.map(|item| item.map(|((), meta)| meta.index).map_err(|error| error.kind())).collect().await;
        (items, requests)
    }

    #[tokio::test(start_paused = true)]
    async fn each_change_of_the_index_is_yielded_once_until_a_permanent_error() {
        let (items, requests) = watch(&[Ok(5), Ok(5), Ok(9), Err(500), Ok(9), Ok(3)]).await;
        assert_eq!(items, [Ok(5), Ok(9), Err(ErrorKind::Server), Ok(3), Err(ErrorKind::PermissionDenied)]);
        assert_eq!(requests.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [0, 5, 5, 9, 9, 9, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_endpoint_that_does_not_block_is_asked_once_a_second() {
        let (items, requests) = watch(&[Ok(0); 4]).await;
        assert_eq!(items, [Ok(0), Err(ErrorKind::PermissionDenied)]);
        assert_eq!(requests.iter().map(|(_, time)| time.as_secs()).collect::<Vec<_>>(), [0, 0, 1, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_after_temporary_errors_grows_to_a_cap() {
        let (_, requests) = watch(&[Err(503); 12]).await;
        let delays: Vec<_> = requests.windows(2).map(|pair| pair[1].1 - pair[0].1).collect();
        assert!(delays[0] < Duration::from_secs(1), "{delays:?}");
        assert!(delays[6..].iter().all(|delay| (MAX_BACKOFF / 2..=MAX_BACKOFF).contains(delay)), "{delays:?}");
    }
}
