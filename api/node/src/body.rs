//! Reading a body that another program sends, within limits on size and time.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};

use crate::Body;
use crate::error::Error;

/// Time without a byte after which a body is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads a body of at most `max_bytes` to its end.
pub async fn read_body(body: Body, max_bytes: usize) -> Result<Bytes, Error> {
    let too_long = || Error::invalid(format!("the request's body is longer than {max_bytes} bytes"));
    let mut body = Limited::new(body, max_bytes);
    let mut read = BytesMut::new();
    loop {
        let stalled = |_| Error::invalid(format!("the request's body has stalled for {STALL_TIMEOUT:?}"));
        match tokio::time::timeout(STALL_TIMEOUT, body.frame()).await.map_err(stalled)? {
            Some(Ok(frame)) => read.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            Some(Err(error)) if error.is::<LengthLimitError>() => return Err(too_long()),
            Some(Err(error)) => return Err(Error::invalid(format!("cannot read the request's body: {error}"))),
            None => return Ok(read.freeze()),
        }
    }
}
