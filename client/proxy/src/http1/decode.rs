//! Reads responses from bytes (RFC 9112), without I/O. The functions consume what they return, and nothing that is incomplete.

use std::io;
use std::mem::MaybeUninit;

use bytes::{Buf as _, Bytes};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use http_body::Frame;
use httparse::{Header, ParserConfig, Status};
use hyper::ext::ReasonPhrase;

/// Limits of a head, and of trailers.
const MAX_HEADERS: usize = 100;
const MAX_HEAD_BYTES: usize = 400 << 10;
/// Limit of the line that begins a chunk, with its extensions.
const MAX_CHUNK_LINE: usize = 16 << 10;

/// hyper's server fills the map of a response with the next request, to which the proxy adds headers.
const MIN_CAPACITY: usize = 12;

/// The head of a response.
pub(super) struct Head {
    pub(super) response: Response<()>,
    pub(super) decoder: BodyDecoder,
    /// Whether another request can follow on the connection.
    pub(super) keeps_alive: bool,
}

/// The part of a body that comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyDecoder {
    /// Bytes that are left, never 0.
    Sized(u64),
    ChunkSize,
    /// Bytes that are left of the chunk, never 0.
    Chunk(u64),
    ChunkEnd,
    Trailers,
    UntilClose,
    Done,
}

fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// More bytes are needed, unless there are too many already.
fn incomplete<T>(unread: &Bytes, limit: usize) -> io::Result<Option<T>> {
    within(unread.len(), limit).map(|_| None)
}

/// Also for complete parts, so that the result does not depend on how the bytes arrive.
fn within(length: usize, limit: usize) -> io::Result<usize> {
    if length <= limit { Ok(length) } else { Err(invalid("a head, trailer or chunk line is too long")) }
}

/// The head of the response to a request with this method.
pub(super) fn head(unread: &mut Bytes, method: &Method) -> io::Result<Option<Head>> {
    if unread.is_empty() {
        return Ok(None);
    }
    let mut fields = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut []);
    // A proxy must repair the first two (RFC 9112, 5.1 and 5.2). Clients get a head that hyper writes anew.
    let mut lenient = ParserConfig::default();
    lenient.allow_spaces_after_header_name_in_responses(true).allow_obsolete_multiline_headers_in_responses(true);
    lenient.allow_multiple_spaces_in_response_status_delimiters(true);
    let status = lenient.parse_response_with_uninit_headers(&mut parsed, unread, &mut fields);
    let Status::Complete(length) = status.map_err(invalid)? else { return incomplete(unread, MAX_HEAD_BYTES) };
    let status = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(invalid)?;
    let mut response = Response::new(());
    *response.status_mut() = status;
    *response.headers_mut() = header_map(unread, parsed.headers)?;
    if let Some(reason) = parsed.reason.filter(|reason| Some(*reason) != status.canonical_reason()) {
        response.extensions_mut().insert(ReasonPhrase::try_from(reason.as_bytes()).map_err(invalid)?);
    }
    let is_http11 = parsed.version == Some(1);
    unread.advance(within(length, MAX_HEAD_BYTES)?);
    let (decoder, is_reusable) = framing(&mut response, method)?;
    let says = |option: &[u8]| tokens(response.headers(), CONNECTION).any(|token| token.eq_ignore_ascii_case(option));
    let keeps_alive = is_reusable && !says(b"close") && (is_http11 || says(b"keep-alive"));
    Ok(Some(Head { response, decoder, keeps_alive }))
}

/// `fields` were parsed from `bytes`, which the values share.
fn header_map(bytes: &Bytes, fields: &[Header<'_>]) -> io::Result<HeaderMap> {
    let mut headers = HeaderMap::with_capacity(fields.len().max(MIN_CAPACITY));
    for Header { name, value } in fields {
        let unfolded = |_| {
            let lines: Vec<_> = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
            HeaderValue::from_bytes(&lines.join(&b' '))
        };
        let value = HeaderValue::from_maybe_shared(bytes.slice_ref(value)).or_else(unfolded).map_err(invalid)?;
        let after_name = bytes.get(name.as_ptr().addr() - bytes.as_ptr().addr() + name.len());
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(invalid)?;
        // The instance may not have meant it as that header, and would then see another end of the response.
        if after_name != Some(&b':') && (name == CONTENT_LENGTH || name == TRANSFER_ENCODING) {
            return Err(invalid(format!("{name} has a space before its colon")));
        }
        headers.append(name, value);
    }
    Ok(headers)
}

/// The elements of a header that is a list.
fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Finds the end of the body as in section 6.3, and whether the connection can be trusted after it.
fn framing(response: &mut Response<()>, method: &Method) -> io::Result<(BodyDecoder, bool)> {
    let status = response.status();
    if status == StatusCode::SWITCHING_PROTOCOLS || method == Method::CONNECT && status.is_success() {
        return Ok((BodyDecoder::Done, false));
    }
    if method == Method::HEAD || status.is_informational() || matches!(status.as_u16(), 204 | 304) {
        return Ok((BodyDecoder::Done, true));
    }
    if let Some(coding) = tokens(response.headers(), TRANSFER_ENCODING).last() {
        if !crate::headers::is_plainly_coded(response.headers()) {
            return Err(invalid("Transfer-Encoding is not chunked"));
        }
        let is_chunked = coding.eq_ignore_ascii_case(b"chunked");
        let had_length = response.headers_mut().remove(CONTENT_LENGTH).is_some();
        return Ok(if is_chunked { (BodyDecoder::ChunkSize, !had_length) } else { (BodyDecoder::UntilClose, false) });
    }
    let mut lengths = tokens(response.headers(), CONTENT_LENGTH).map(decimal);
    let Some(first) = lengths.next() else { return Ok((BodyDecoder::UntilClose, false)) };
    let length = first.filter(|_| lengths.all(|other| other == first));
    let length = length.ok_or_else(|| invalid("Content-Length is not one number"))?;
    drop(lengths);
    if tokens(response.headers(), CONTENT_LENGTH).nth(1).is_some() {
        // HTTP/2 allows no repetition.
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    Ok((if length == 0 { BodyDecoder::Done } else { BodyDecoder::Sized(length) }, true))
}

fn decimal(digits: &[u8]) -> Option<u64> {
    // `parse` would take a sign.
    str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?.parse().ok()
}

impl BodyDecoder {
    /// The next frame; `None` at the end of the body, and if more bytes are needed.
    pub(super) fn next(&mut self, unread: &mut Bytes) -> io::Result<Option<Frame<Bytes>>> {
        while !unread.is_empty() {
            match *self {
                Self::Sized(left) => return Ok(Some(self.data(unread, left, Self::Sized, Self::Done))),
                Self::Chunk(left) => return Ok(Some(self.data(unread, left, Self::Chunk, Self::ChunkEnd))),
                Self::UntilClose => return Ok(Some(Frame::data(std::mem::take(unread)))),
                Self::ChunkSize => {
                    // httparse takes an empty line for the size 0.
                    let parsed = httparse::parse_chunk_size(unread).ok().filter(|_| unread[0].is_ascii_hexdigit());
                    let parsed = parsed.ok_or_else(|| invalid("a chunk has no valid size"))?;
                    let Status::Complete((length, size)) = parsed else { return incomplete(unread, MAX_CHUNK_LINE) };
                    unread.advance(within(length, MAX_CHUNK_LINE)?);
                    *self = if size == 0 { Self::Trailers } else { Self::Chunk(size) };
                }
                Self::ChunkEnd if unread.starts_with(b"\r\n") => {
                    unread.advance(2);
                    *self = Self::ChunkSize;
                }
                Self::ChunkEnd if unread[..] == *b"\r" => break,
                Self::ChunkEnd => return Err(invalid("a chunk is longer than its size")),
                Self::Trailers => return self.trailers(unread),
                Self::Done => break,
            }
        }
        Ok(None)
    }

    /// Takes up to `left` bytes. The next state is `more` if some are still missing, else `after`.
    fn data(&mut self, unread: &mut Bytes, left: u64, more: fn(u64) -> Self, after: Self) -> Frame<Bytes> {
        let data = unread.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(unread.len()));
        let left = left - u64::try_from(data.len()).unwrap_or(left);
        *self = if left == 0 { after } else { more(left) };
        Frame::data(data)
    }

    fn trailers(&mut self, unread: &mut Bytes) -> io::Result<Option<Frame<Bytes>>> {
        let mut fields = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let Status::Complete((length, fields)) = httparse::parse_headers(unread, &mut fields).map_err(invalid)? else {
            return incomplete(unread, MAX_HEAD_BYTES);
        };
        let trailers = (!fields.is_empty()).then(|| header_map(unread, fields)).transpose()?;
        unread.advance(within(length, MAX_HEAD_BYTES)?);
        *self = Self::Done;
        Ok(trailers.map(Frame::trailers))
    }

    /// Bytes of data that are known to come.
    pub(super) fn expected(self) -> u64 {
        match self {
            Self::Sized(left) | Self::Chunk(left) => left,
            Self::ChunkSize | Self::ChunkEnd | Self::Trailers | Self::UntilClose | Self::Done => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes a response that arrives in pieces of `step` bytes. Returns its data followed by the
    /// trailers, the decoder's last state, and whether the connection stays.
    fn decode_in_steps(text: &str, method: &Method, step: usize) -> io::Result<(String, BodyDecoder, bool)> {
        let mut unread = Bytes::new();
        let mut found = None;
        let mut content = String::new();
        for piece in text.as_bytes().chunks(step) {
            unread = [&unread, piece].concat().into();
            if found.is_none() {
                found = head(&mut unread, method)?;
            }
            let Some(Head { decoder, .. }) = &mut found else { continue };
            while let Some(frame) = decoder.next(&mut unread)? {
                match frame.into_data() {
                    Ok(data) => content += str::from_utf8(&data).unwrap(),
                    Err(frame) => content += &format!("{:?}", frame.trailers_ref().unwrap()),
                }
            }
        }
        let Head { decoder, keeps_alive, .. } = found.unwrap();
        Ok((content, decoder, keeps_alive))
    }

    #[test]
    fn bodies_end_where_their_headers_say_however_they_are_split() {
        use BodyDecoder::{Chunk, Done, Sized, UntilClose};
        let chunks = "2\r\nhe\r\n3;a=b\r\nllo\r\n0\r\n";
        for (start, rest, content, decoder, keeps_alive) in [
            ("1.1 200 OK\r\nContent-Length: 5", "hello, more", "hello", Done, true),
            ("1.1 200\r\nContent-Length: 5, 5\r\nConnection: x, Close", "hello", "hello", Done, false),
            ("1.1 200 OK\r\nContent-Length: 9", "hello", "hello", Sized(4), true),
            ("1.1 200 OK\r\nContent-Length: 0\r\nEmpty:", "", "", Done, true),
            ("1.0 200 OK\r\nContent-Length: 5", "hello", "hello", Done, false),
            ("1.0 200 OK\r\nContent-Length: 5\r\nConnection: Keep-Alive", "hello", "hello", Done, true),
            ("1.1 200 OK", "hello", "hello", UntilClose, false),
            ("1.1 204 No Content", "", "", Done, true),
            ("1.1 304 Not Modified\r\nContent-Length: 5", "", "", Done, true),
            ("1.1 101 Switching Protocols", "hello", "", Done, false),
            ("1.1 200 OK\r\nTransfer-Encoding: Chunked", &format!("{chunks}\r\n"), "hello", Done, true),
            (
                "1.1 200 OK\r\nTransfer-Encoding: chunked",
                &format!("{chunks}A: b\r\n\r\n"),
                r#"hello{"a": "b"}"#,
                Done,
                true,
            ),
            ("1.1 200 OK\r\nTransfer-Encoding: chunked", "A\r\nhello", "hello", Chunk(5), true),
            (
                "1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Length: 1",
                &format!("{chunks}\r\n"),
                "hello",
                Done,
                false,
            ),
            ("1.1 200 OK\r\nTransfer-Encoding: identity", "hello", "hello", UntilClose, false),
        ] {
            let text = format!("HTTP/{start}\r\n\r\n{rest}");
            for step in 1..=text.len() {
                let decoded = decode_in_steps(&text, &Method::GET, step).unwrap();
                assert_eq!(decoded, (content.to_owned(), decoder, keeps_alive), "{text:?} in steps of {step}");
            }
        }
        let of_head = decode_in_steps("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", &Method::HEAD, 7);
        assert_eq!(of_head.unwrap(), (String::new(), Done, true));
    }

    #[test]
    fn a_repeated_length_is_passed_on_once() {
        let mut bytes = Bytes::from("HTTP/1.1 200 OK\r\nContent-Length: 5, 5\r\nContent-Length: 5\r\n\r\n");
        let response = head(&mut bytes, &Method::GET).unwrap().unwrap().response;
        assert!(response.headers().get_all(CONTENT_LENGTH).iter().eq(["5"]));
    }

    #[test]
    fn a_response_whose_end_is_uncertain_is_an_error() {
        let chunked = "Transfer-Encoding: chunked\r\n\r\n";
        for rest in [
            "Content-Length: 5\r\nContent-Length: 6\r\n\r\n",
            "Transfer-Encoding: gzip, chunked\r\n\r\n",
            "Content-Length: +5\r\n\r\n",
            "Content-Length: \r\n\r\n",
            "Content-Length: 18446744073709551616\r\n\r\n",
            "Content-Length : 5\r\n\r\n",
            &format!("{chunked}2\r\nhello\r\n"),
            &format!("{chunked}\r\n\r\n"),
            &format!("{chunked}-2\r\n"),
            &format!("{chunked}10000000000000000\r\n"),
            &format!("{chunked}2;{}", "x".repeat(MAX_CHUNK_LINE)),
            &format!("{chunked}2;{}\r\nab\r\n0\r\n\r\n", "x".repeat(MAX_CHUNK_LINE)),
            &format!("Long: {}", "x".repeat(MAX_HEAD_BYTES)),
            &("Many: x\r\n".repeat(MAX_HEADERS + 1) + "\r\n"),
        ] {
            let decoded = decode_in_steps(&format!("HTTP/1.1 200 OK\r\n{rest}"), &Method::GET, 8192);
            assert!(decoded.is_err(), "{rest:.80}");
        }
    }
}
