//! Reads the tokens of MessagePack. Nothing here is generic, so it is compiled once for all types.

use std::fmt;

use rmp::Marker;
use serde::de::{self, Expected, Unexpected};

/// Deepest nesting of lists and maps. Decoding is recursive, so this bounds the stack.
const MAX_DEPTH: u16 = 1024;

/// Why bytes are not the encoding of a type.
///
/// Boxed, so that the many results of a decoder stay small.
#[derive(Debug)]
pub struct DecodeError(Box<Cause>);

#[derive(Debug)]
enum Cause {
    Invalid(String),
    /// The names that lead to the field, innermost first.
    UnknownField(Vec<String>),
}

impl DecodeError {
    pub(super) fn unknown_field() -> Self {
        Self(Box::new(Cause::UnknownField(Vec::new())))
    }

    /// The same error, seen from the map or list that has `step`.
    #[cold]
    pub(super) fn within(mut self, step: &dyn fmt::Display) -> Self {
        if let Cause::UnknownField(path) = &mut *self.0 {
            path.push(step.to_string());
        }
        self
    }

    /// The path of the unknown field, such as `command.RegisterJob.job.Color`, if that is the cause.
    pub(super) fn unknown_path(&self) -> Option<String> {
        match &*self.0 {
            Cause::Invalid(_) => None,
            Cause::UnknownField(path) => Some(path.iter().rev().map(String::as_str).collect::<Vec<_>>().join(".")),
        }
    }

    #[cold]
    pub(super) fn invalid(message: &dyn fmt::Display) -> Self {
        Self(Box::new(Cause::Invalid(message.to_string())))
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Cause::Invalid(message) => f.write_str(message),
            Cause::UnknownField(_) => write!(f, "unknown field {}", self.unknown_path().unwrap_or_default()),
        }
    }
}

impl std::error::Error for DecodeError {}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::invalid(&message)
    }
}

/// A scalar, or the header of a list or map with its number of elements.
#[derive(Debug, Clone, Copy)]
pub(super) enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List(usize),
    Map(usize),
}

impl Token<'_> {
    /// The error for this token in the place of another.
    #[cold]
    pub(super) fn instead_of(self, expected: &dyn Expected) -> DecodeError {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(value) => Unexpected::Unsigned(value),
            Self::Signed(value) => Unexpected::Signed(value),
            Self::Float(value) => Unexpected::Float(value),
            // Not the text itself, which may be a secret.
            Self::Text(_) => Unexpected::Other("string"),
            Self::Bytes(_) => Unexpected::Other("bytes"),
            Self::List(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        };
        de::Error::invalid_type(found, expected)
    }
}

/// Whether a field that the type does not have is an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownFields {
    Skip,
    Refuse,
}

/// The unread part of a document.
#[derive(Debug)]
pub(super) struct Reader<'de> {
    pub(super) rest: &'de [u8],
    pub(super) unknown_fields: UnknownFields,
    depth: u16,
}

impl<'de> Reader<'de> {
    pub(super) const fn new(bytes: &'de [u8], unknown_fields: UnknownFields) -> Self {
        Self { rest: bytes, unknown_fields, depth: 0 }
    }

    /// Reads the next token.
    pub(super) fn token(&mut self) -> Result<Token<'de>, DecodeError> {
        let [marker] = self.array()?;
        Ok(match Marker::from_u8(marker) {
            Marker::Null => Token::Nil,
            Marker::True => Token::Bool(true),
            Marker::False => Token::Bool(false),
            Marker::FixPos(value) => Token::Unsigned(value.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.array()?)),
            Marker::FixNeg(value) => Token::Signed(value.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.array()?)),
            Marker::F32 => Token::Float(f32::from_be_bytes(self.array()?).into()),
            Marker::F64 => Token::Float(f64::from_be_bytes(self.array()?)),
            Marker::FixStr(len) => Token::Text(text(self.take(len.into())?)?),
            Marker::Str8 => Token::Text(text(self.counted_bytes(1)?)?),
            Marker::Str16 => Token::Text(text(self.counted_bytes(2)?)?),
            Marker::Str32 => Token::Text(text(self.counted_bytes(4)?)?),
            Marker::Bin8 => Token::Bytes(self.counted_bytes(1)?),
            Marker::Bin16 => Token::Bytes(self.counted_bytes(2)?),
            Marker::Bin32 => Token::Bytes(self.counted_bytes(4)?),
            Marker::FixArray(len) => Token::List(len.into()),
            Marker::Array16 => Token::List(self.count(2)?),
            Marker::Array32 => Token::List(self.count(4)?),
            Marker::FixMap(len) => Token::Map(len.into()),
            Marker::Map16 => Token::Map(self.count(2)?),
            Marker::Map32 => Token::Map(self.count(4)?),
            // Extension types, which the encoder never writes, and the reserved marker.
            _ => return Err(DecodeError::invalid(&format_args!("unexpected marker {marker:#04x}"))),
        })
    }

    /// Reads the next token if it is nil.
    pub(super) fn take_nil(&mut self) -> bool {
        let rest = self.rest.strip_prefix(&[Marker::Null.to_u8()]);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Reads a string.
    pub(super) fn text(&mut self, expected: &dyn Expected) -> Result<&'de str, DecodeError> {
        match self.token()? {
            Token::Text(text) => Ok(text),
            other => Err(other.instead_of(expected)),
        }
    }

    /// Reads the name of a field. It is only compared with known names, so its encoding need not be checked.
    pub(super) fn name(&mut self, expected: &dyn Expected) -> Result<&'de [u8], DecodeError> {
        if let Some((&marker, rest)) = self.rest.split_first()
            && let Marker::FixStr(len) = Marker::from_u8(marker)
        {
            self.rest = rest;
            return self.take(len.into());
        }
        self.text(expected).map(str::as_bytes)
    }

    /// Reads the header of a list, and returns its length. [`Self::leave`] follows its elements.
    pub(super) fn enter_list(&mut self, expected: &dyn Expected) -> Result<usize, DecodeError> {
        match self.token()? {
            Token::List(len) => self.enter(len),
            other => Err(other.instead_of(expected)),
        }
    }

    /// Reads the header of a map, and returns its length. [`Self::leave`] follows its entries.
    pub(super) fn enter_map(&mut self, expected: &dyn Expected) -> Result<usize, DecodeError> {
        match self.token()? {
            Token::Map(len) => self.enter(len),
            other => Err(other.instead_of(expected)),
        }
    }

    /// Enters a list or map whose header has been read.
    pub(super) fn enter(&mut self, len: usize) -> Result<usize, DecodeError> {
        if self.depth == MAX_DEPTH {
            return Err(DecodeError::invalid(&format_args!("more than {MAX_DEPTH} levels of nesting")));
        }
        self.depth += 1;
        Ok(len)
    }

    /// Leaves a list or map of which `unread` elements are left.
    pub(super) fn leave(&mut self, unread: usize) -> Result<(), DecodeError> {
        self.depth -= 1;
        if unread == 0 { Ok(()) } else { Err(DecodeError::invalid(&format_args!("{unread} elements too many"))) }
    }

    /// Skips a value, without recursion.
    pub(super) fn skip(&mut self) -> Result<(), DecodeError> {
        let mut values: usize = 1;
        while values > 0 {
            values -= 1;
            match self.token()? {
                Token::List(len) => values = values.saturating_add(len),
                Token::Map(len) => values = values.saturating_add(len).saturating_add(len),
                Token::Nil
                | Token::Bool(_)
                | Token::Unsigned(_)
                | Token::Signed(_)
                | Token::Float(_)
                | Token::Text(_)
                | Token::Bytes(_) => {}
            }
        }
        Ok(())
    }

    fn take(&mut self, len: usize) -> Result<&'de [u8], DecodeError> {
        self.rest.split_off(..len).ok_or_else(truncated)
    }

    fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*array)
    }

    /// Reads a big-endian number of `width` bytes.
    fn count(&mut self, width: usize) -> Result<usize, DecodeError> {
        Ok(self.take(width)?.iter().fold(0, |count, &byte| count << 8 | usize::from(byte)))
    }

    fn counted_bytes(&mut self, width: usize) -> Result<&'de [u8], DecodeError> {
        let len = self.count(width)?;
        self.take(len)
    }
}

fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|error| DecodeError::invalid(&error))
}

#[cold]
fn truncated() -> DecodeError {
    DecodeError::invalid(&"the document is truncated")
}
