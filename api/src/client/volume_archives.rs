//! The files of a host volume as a stream: tar with zstd.

use std::io;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderValue, Method, header};
use http_body_util::{BodyExt as _, Either, StreamBody};
use hyper::body::Frame;

use super::{ANSWER_TIMEOUT, Client, Error, Query, decode, path};
use crate::volume::{HostVolumeImportResponse, InUse};

/// The parts of an archive. The archive is complete only if the stream ends without an error.
pub type Archive<E> = BoxStream<'static, Result<Bytes, E>>;

impl Client {
    /// Reads all files of a host volume; the ID must be complete.
    pub async fn export_host_volume(&self, id: &str, in_use: InUse) -> Result<Archive<Error>, Error> {
        let query = Query::default().add_all(&[("in_use", in_use.as_str())]).add_defaults(&self.config);
        let path = path(["volume", "host", id, "export"]);
        let (connection, response) = self.send(Method::GET, &path, &query, Bytes::new(), ANSWER_TIMEOUT).await?;
        if !response.status().is_success() {
            return self.accepted(connection, response, ANSWER_TIMEOUT).await.map(|_| futures::stream::empty().boxed());
        }
        // The closure keeps the connection open.
        let broken = move |source| Error::Broken { address: connection.address().clone(), source };
        Ok(response.into_body().into_data_stream().map_err(broken).boxed())
    }

    /// Fills an empty host volume that no allocation uses. The archive is tar: plain, or with zstd or gzip.
    pub async fn import_host_volume(
        &self,
        id: &str,
        archive: Archive<io::Error>,
    ) -> Result<HostVolumeImportResponse, Error> {
        let path = path(["volume", "host", id, "import"]);
        let query = Query::default().add_defaults(&self.config);
        let body = Either::Right(StreamBody::new(archive.map_ok(Frame::data)).boxed_unsync());
        let mut request = self.request(Method::PUT, &path, &query, Bytes::new())?.map(|_| body);
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        let mut connection = self.connect().await?;
        let response = connection.send(request).await.map_err(|failure| self.broken(failure.source))?;
        // After an early refusal the connection is still sending, so it does not become idle.
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|source| self.broken(source))?.to_bytes();
        if head.status.is_success() {
            decode(&path, &body)
        } else {
            Err(Error::status(head.status, &head.headers, &body))
        }
    }
}
