//! Retries requests during the election of a leader, so that a command does not fail because of it.

use std::time::Duration;

use orch_api::client::Error;
use tokio::time::Instant;

/// Time after the first failure until the command gives up.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);
const DELAY: Duration = Duration::from_millis(500);

/// Retries a read after connection failures and server errors.
pub(crate) async fn read<T>(read: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    retry_while(is_temporary, read).await
}

/// Retries a write while there is no leader, because then it was not done.
pub(crate) async fn write<T>(write: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    retry_while(Error::is_no_leader, write).await
}

/// Retries a write even if its outcome is unknown. Only for writes that may be applied twice.
pub(crate) async fn idempotent_write<T>(write: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    retry_while(|error| error.is_no_leader() || error.is_outcome_unknown(), write).await
}

async fn retry_while<T>(
    is_retriable: fn(&Error) -> bool,
    request: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let mut deadline = None;
    loop {
        match request().await {
            Err(error) if is_retriable(&error) => {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + GIVE_UP_AFTER);
                if Instant::now() >= deadline {
                    return Err(error);
                }
                tokio::time::sleep(DELAY).await;
            }
            result => return result,
        }
    }
}

fn is_temporary(error: &Error) -> bool {
    match error {
        _ if error.is_tls() => false,
        Error::Unreachable { .. } | Error::Broken { .. } | Error::Timeout { .. } => true,
        Error::Status { status, .. } => status.is_server_error(),
        Error::Decode { .. } | Error::Encode(_) | Error::Request { .. } | Error::Ended { .. } | Error::Lost { .. } => {
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use http::StatusCode;

    use super::*;

    fn status_error(status: StatusCode) -> Error {
        Error::status(status, &http::HeaderMap::new(), b"no cluster leader")
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_retried_after_server_errors_but_not_after_others() {
        let tries = Cell::new(0);
        let recovering = async || {
            tries.set(tries.get() + 1);
            if tries.get() < 5 { Err(status_error(StatusCode::INTERNAL_SERVER_ERROR)) } else { Ok("response") }
        };
        assert_eq!(read(recovering).await.unwrap(), "response");

        tries.set(0);
        let missing = async || {
            tries.set(tries.get() + 1);
            Err::<(), _>(status_error(StatusCode::NOT_FOUND))
        };
        assert!(read(missing).await.unwrap_err().is_not_found());
        assert_eq!(tries.get(), 1);

        let start = Instant::now();
        let failing = async || Err::<(), _>(status_error(StatusCode::SERVICE_UNAVAILABLE));
        assert!(read(failing).await.is_err());
        assert_eq!(start.elapsed(), GIVE_UP_AFTER);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_of_unknown_outcome_is_retried_only_if_it_is_idempotent() {
        let status = |status, message: &str| Error::status(status, &http::HeaderMap::new(), message.as_bytes());
        let no_leader = || status(StatusCode::INTERNAL_SERVER_ERROR, "No cluster leader");
        let unknown = || status(StatusCode::SERVICE_UNAVAILABLE, "the outcome is unknown: look before repeating it");
        let refused = || status(StatusCode::INTERNAL_SERVER_ERROR, "1 error(s) occurred:");
        for (error, tries_of_write, tries_of_idempotent) in
            [(&no_leader as &dyn Fn() -> Error, 2, 2), (&unknown, 1, 2), (&refused, 1, 1)]
        {
            let tries = Cell::new(0);
            let request = async || {
                tries.set(tries.get() + 1);
                if tries.get() == 1 { Err(error()) } else { Ok(()) }
            };
            assert_eq!(write(request).await.is_ok(), tries_of_write == 2);
            assert_eq!(tries.replace(0), tries_of_write, "{:?}", error());
            assert_eq!(idempotent_write(request).await.is_ok(), tries_of_idempotent == 2);
            assert_eq!(tries.get(), tries_of_idempotent, "{:?}", error());
        }
    }
}
