//! Files of allocations, and the frames in which they are streamed.

use orch_go_json::GoJson;

use crate::json::{Blob, Time};

/// A file or directory of an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct FileInfo {
    /// Its name within its directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Size in bytes.
    pub size: i64,
    /// As `ls -l` prints it, such as `-rw-r--r--`.
    pub file_mode: String,
    /// Time of its last change.
    pub mod_time: Time,
    /// A media type guessed from its first bytes; empty for directories.
    pub content_type: String,
}

/// A piece of a file that is being followed. A frame without any field is a heartbeat.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(omit_empty)]
pub struct StreamFrame {
    /// The position in the file after this piece.
    pub offset: i64,
    /// The bytes.
    pub data: Blob,
    /// The path, from the allocation's directory.
    pub file: String,
    /// Event of the file: [`StreamFrame::DELETED`] or [`StreamFrame::TRUNCATED`].
    pub file_event: String,
}

impl StreamFrame {
    /// The file was deleted.
    pub const DELETED: &'static str = "file deleted";
    /// The file is shorter than before; reading starts over.
    pub const TRUNCATED: &'static str = "file truncated";

    /// Whether the frame is a heartbeat.
    pub fn is_heartbeat(&self) -> bool {
        self.data.0.is_empty() && self.file.is_empty() && self.file_event.is_empty()
    }
}
