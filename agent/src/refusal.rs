//! Closes connections that the agent does not serve, so that the client learns why.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Time that a refused client has to read the response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Responds with `status` and a line of text without reading a request.
pub(super) async fn respond(mut stream: TcpStream, status: &str, text: &str) {
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\nConnection: close\r\n\r\n\
         {text}\n",
        text.len() + 1
    );
    let responding = async {
        stream.write_all(response.as_bytes()).await?;
        finish(&mut stream).await
    };
    // The client may close the connection before it has read the response.
    drop(tokio::time::timeout(TIMEOUT, responding).await);
}

/// Closes a connection on which something has been sent.
pub(super) async fn close(mut stream: TcpStream) {
    drop(tokio::time::timeout(TIMEOUT, finish(&mut stream)).await);
}

async fn finish(stream: &mut TcpStream) -> io::Result<()> {
    stream.shutdown().await?;
    // Closing a socket with unread data resets the connection, and the client may lose the response.
    let mut unread = [0; 1024];
    while stream.read(&mut unread).await? > 0 {}
    Ok(())
}
