//! Limits on requests.

use std::time::Duration;

/// Bytes of a request's body that is read as JSON.
pub(crate) const BODY_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of a body on routes that need no token, and for anonymous callers on all routes.
pub(crate) const OPEN_BODY_BYTES: usize = 128 * 1024;
/// Bytes of memory that a body may take once it is parsed.
pub(crate) const PARSED_BODY_BYTES: usize = 64 * 1024 * 1024;
/// Words, punctuation marks and lines of the HCL in a request.
pub(crate) const HCL_TOKENS: usize = 250_000;
/// Maximum number of jobs that are parsed at a time; further ones wait.
pub(crate) const HCL_PARSERS: usize = 2;
/// Bytes of the payload of a dispatch.
pub(crate) const PAYLOAD_BYTES: usize = 16 * 1024;
/// Bytes of a request's query.
pub(crate) const QUERY_BYTES: usize = 64 * 1024;
/// Number of responses that are kept for repetitions of their requests, the bytes of each, and for how long.
pub(crate) const KEPT_REPLIES: usize = 1024;
pub(crate) const KEPT_REPLY_BYTES: usize = 16 * 1024;
pub(crate) const REPLY_LIFETIME: Duration = Duration::from_secs(600);
/// Minimum size of a response to compress, in bytes.
pub(crate) const GZIP_BYTES: usize = 1024;
/// Minimum size to compress on a blocking thread, in bytes.
pub(crate) const GZIP_BLOCKING_BYTES: usize = 64 * 1024;
/// Default `wait` of a blocking query.
pub(crate) const DEFAULT_WAIT: Duration = Duration::from_secs(300);
/// Maximum `wait` of a blocking query.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(300);
/// The longest wait of a node's own query. Each repetition costs traffic on a metered link.
pub(crate) const MAX_NODE_WAIT: Duration = Duration::from_secs(24 * 3600);
/// Jitter: a wait is lengthened by up to this fraction, so that queries do not all return at once.
pub(crate) const WAIT_JITTER_PART: u32 = 16;
/// Bytes of a filter expression.
pub(crate) const FILTER_BYTES: usize = 8 * 1024;
/// Maximum nesting of a filter expression.
pub(crate) const FILTER_DEPTH: usize = 32;
/// Bytes of memory that one regular expression of a filter may compile to.
pub(crate) const FILTER_REGEX_BYTES: usize = 256 * 1024;
/// Maximum matches of a search, per context.
pub(crate) const SEARCH_MATCHES: usize = 20;
/// Bytes of the words that the list of jobs is searched for.
pub(crate) const JOB_SEARCH_BYTES: usize = 1024;
/// Bytes of the text of a fuzzy search.
pub(crate) const SEARCH_TEXT_BYTES: usize = 1024;
/// Maximum events of a topic in a line of a stream with `every`; one event replaces more than that.
pub(crate) const MERGED_EVENTS: usize = 200;
/// Heartbeat interval of frame streams.
pub(crate) const FRAME_HEARTBEAT: Duration = Duration::from_secs(1);
/// Maximum concurrent blocking queries; further ones get status 429.
pub(crate) const WAITING_READS: usize = 20_000;
/// Maximum concurrent monitors of this agent's log; further ones get status 429.
pub(crate) const MONITORS: usize = 32;
/// Bytes of a frame of another agent's log.
pub(crate) const MONITOR_FRAME_BYTES: usize = 1024 * 1024;
/// Maximum concurrent `alloc exec` sessions on this node.
pub(crate) const COMMANDS: usize = 256;
/// Maximum concurrent port-forward connections on this node.
pub(crate) const PORT_CONNECTIONS: usize = 4096;
/// Maximum concurrent upgraded connections that are forwarded to other agents.
pub(crate) const FORWARDED_CONNECTIONS: usize = 8192;
/// Timeout for starting a command and for connecting to a port.
pub(crate) const START_WITHIN: Duration = Duration::from_secs(30);
/// Ping interval of `alloc exec` websockets.
pub(crate) const EXEC_HEARTBEAT: Duration = Duration::from_secs(10);
/// Idle timeout after which an `alloc exec` client counts as disconnected.
pub(crate) const PEER_SILENCE: Duration = Duration::from_secs(60);
/// How long to keep reading idle outputs after a command has exited.
pub(crate) const LINGER: Duration = Duration::from_secs(1);
/// Timeout for the client to read the close frame.
pub(crate) const CLOSE_WITHIN: Duration = Duration::from_secs(5);
