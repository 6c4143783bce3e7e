//! The event stream.

use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};

use super::{Client, Error, Frames};
use crate::event::Events;

/// Agents send a heartbeat after 30 seconds without events.
const MAX_SILENCE: Duration = Duration::from_secs(90);

/// Selects events. The default is all future events of the client's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EventOptions {
    /// Each is a topic such as `Job`, or a topic and a key such as `Allocation:web`.
    pub topics: Vec<String>,
    /// Begins with the objects that have changed at this index or later. Deletions in that time are not reported.
    pub index: u64,
}

impl Client {
    /// Subscribes to changes of the cluster. Each item has the events of one index; heartbeats are left out.
    ///
    /// The stream ends after its first error. 90 seconds without a heartbeat are an error. The stream does not
    /// reconnect, because that would hide missed deletions.
    pub async fn events(&self, options: &EventOptions) -> Result<BoxStream<'static, Result<Events, Error>>, Error> {
        let index = options.index.to_string();
        let mut params: Vec<_> = options.topics.iter().map(|topic| ("topic", topic.as_str())).collect();
        params.push(("index", &index));
        let frames = self.get_frames("/v1/event/stream", &params).await?;
        let events = stream::try_unfold((self.clone(), frames), |(client, mut frames)| async move {
            let events = client.next_events(&mut frames).await?;
            Ok(events.map(|events| (events, (client, frames))))
        });
        Ok(events.boxed())
    }

    async fn next_events(&self, frames: &mut Frames) -> Result<Option<Events>, Error> {
        loop {
            let line = tokio::time::timeout(MAX_SILENCE, frames.next_value::<Events>()).await;
            match line.map_err(|_| self.too_late(MAX_SILENCE))?? {
                Some(heartbeat) if heartbeat.events.is_empty() => {}
                events => return Ok(events),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::client::{Config, ErrorKind};

    #[tokio::test]
    async fn heartbeats_are_left_out_and_silence_ends_the_stream_with_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let client = Client::new(Config { address, ..Config::default() });
        let agent = async {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut request = String::new();
            socket.read_line(&mut request).await.unwrap();
            let response = "HTTP/1.1 200 OK\r\n\r\n{}\n{\"Index\":8,\"Events\":[{\"Key\":\"web\"}]}\n{}\n";
            socket.write_all(response.as_bytes()).await.unwrap();
            (socket, request)
        };
        let options = EventOptions { topics: vec!["Job:web".into(), "Node".into()], index: 7 };
        let ((_open, request), events) = tokio::join!(agent, client.events(&options));
        assert_eq!(request, "GET /v1/event/stream?topic=Job%3Aweb&topic=Node&index=7 HTTP/1.1\r\n");
        let mut events = events.unwrap();
        assert_eq!(events.next().await.unwrap().unwrap().events[0].key, "web");
        tokio::time::pause();
        assert_eq!(events.next().await.unwrap().unwrap_err().kind(), ErrorKind::Interrupted);
        assert!(events.next().await.is_none());
    }
}
