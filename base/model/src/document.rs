//! Model documents: the binary encoding of model values, MessagePack with named fields.
//!
//! The Raft log, snapshots, gRPC messages and the client's local state use it. Adjacent versions can read each other's
//! documents, because missing fields take their defaults. Unknown fields are ignored by [`decode`], an error in
//! [`decode_strict`].

use serde::Serialize;
use serde::de::DeserializeOwned;

pub mod binary;

/// A document could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The value cannot be encoded.
    #[error("cannot encode a {what}")]
    Encode {
        /// Name of the type.
        what: &'static str,
        /// The cause.
        #[source]
        source: rmp_serde::encode::Error,
    },
    /// The bytes are not a document of this type.
    #[error("{len} bytes are not a valid {what}")]
    Decode {
        /// Name of the type.
        what: &'static str,
        /// Length of the document in bytes.
        len: usize,
        /// The cause.
        #[source]
        source: rmp_serde::decode::Error,
    },
    /// The document has a field that this version does not know.
    #[error("{what} has the unknown field {field:?}: it was written by a newer version of orch")]
    UnknownField {
        /// Name of the type.
        what: &'static str,
        /// Path of the field.
        field: String,
    },
}

pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(256);
    encode_into(value, &mut out)?;
    Ok(out)
}

/// Appends the encoding of `value` to `out`.
pub fn encode_into<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
    value
        .serialize(&mut rmp_serde::Serializer::new(out).with_struct_map())
        .map_err(|source| Error::Encode { what: short_name::<T>(), source })
}

/// Decodes a document and ignores unknown fields.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    rmp_serde::from_slice(bytes).map_err(|source| Error::Decode { what: short_name::<T>(), len: bytes.len(), source })
}

/// Decodes a document in which an unknown field is an error.
///
/// For the Raft log and snapshots: a server that ignored a field there would diverge from the others.
pub fn decode_strict<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let mut unknown: Option<String> = None;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    // A closure has another type for each `T`, so the decoders of all types within `T` would be compiled again for each.
    let on_unknown: &mut dyn FnMut(serde_ignored::Path<'_>) = &mut |path| {
        unknown.get_or_insert_with(|| path.to_string());
    };
    let value = serde_ignored::deserialize(&mut deserializer, on_unknown).map_err(|source| Error::Decode {
        what: short_name::<T>(),
        len: bytes.len(),
        source,
    })?;
    match unknown {
        None => Ok(value),
        Some(field) => Err(Error::UnknownField { what: short_name::<T>(), field }),
    }
}

fn short_name<T: ?Sized>() -> &'static str {
    let name = std::any::type_name::<T>();
    let path = name.split('<').next().unwrap_or(name);
    path.rsplit("::").next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Newer {
        a: u32,
        b: String,
    }

    impl Default for Newer {
        fn default() -> Self {
            Self { a: 0, b: "none".into() }
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Older {
        a: u32,
    }

    #[test]
    fn neighbouring_versions_read_each_other() {
        let old = encode(&Older { a: 3 }).unwrap();
        assert_eq!(decode::<Newer>(&old).unwrap(), Newer { a: 3, b: "none".into() });
        let new = encode(&Newer { a: 4, b: "x".into() }).unwrap();
        assert_eq!(decode::<Older>(&new).unwrap().a, 4);
    }

    #[test]
    fn unknown_fields_are_an_error_in_strict_mode() {
        let new = encode(&Newer { a: 4, b: "x".into() }).unwrap();
        let error = decode_strict::<Older>(&new).err().unwrap();
        assert_eq!(error.to_string(), "Older has the unknown field \"b\": it was written by a newer version of orch");
        assert_eq!(decode_strict::<Newer>(&new).unwrap().a, 4);
    }

    #[test]
    fn invalid_documents_are_an_error_that_names_the_type() {
        let error = decode::<Newer>(b"\xc1\xff").unwrap_err();
        assert_eq!(error.to_string(), "2 bytes are not a valid Newer");
    }
}
