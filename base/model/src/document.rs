//! Model documents: the binary encoding of model values, MessagePack with named fields.
//!
//! The Raft log, snapshots, gRPC messages and the client's local state use it. Adjacent versions can read each other's
//! documents, because missing fields take their defaults. Unknown fields are ignored by [`decode`], an error in
//! [`decode_strict`].

use std::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub mod binary;
#[expect(clippy::wildcard_enum_match_arm, reason = "the tokens of MessagePack do not change")]
mod decoder;
#[expect(clippy::wildcard_enum_match_arm, reason = "the tokens of MessagePack do not change")]
mod reader;

pub use reader::DecodeError;
use reader::{Reader, UnknownFields};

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
        source: DecodeError,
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
        .map_err(|source| Error::Encode { what: short_name(type_name::<T>()), source })
}

/// Decodes a document and ignores unknown fields.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    decode_with(bytes, UnknownFields::Skip)
}

/// Decodes a document in which an unknown field is an error.
///
/// For the Raft log and snapshots: a server that ignored a field there would diverge from the others.
pub fn decode_strict<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    decode_with(bytes, UnknownFields::Refuse)
}

fn decode_with<T: DeserializeOwned>(bytes: &[u8], unknown_fields: UnknownFields) -> Result<T, Error> {
    match T::deserialize(&mut Reader::new(bytes, unknown_fields)) {
        Ok(value) => Ok(value),
        Err(source) => Err(undecodable(type_name::<T>(), bytes.len(), source)),
    }
}

fn undecodable(type_name: &'static str, len: usize, source: DecodeError) -> Error {
    let what = short_name(type_name);
    match source.unknown_path() {
        Some(field) => Error::UnknownField { what, field },
        None => Error::Decode { what, len, source },
    }
}

/// The name of a type without its module and parameters.
fn short_name(type_name: &'static str) -> &'static str {
    let path = type_name.split('<').next().unwrap_or(type_name);
    path.rsplit("::").next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde::Deserialize;
    use std::collections::BTreeMap;
    use std::net::SocketAddr;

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
    fn a_field_with_a_long_name_is_read() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Wordy {
            a_name_that_has_thirty_one_byte: u8,
            a_name_that_has_thirty_two_bytes: u8,
        }
        let wordy = Wordy { a_name_that_has_thirty_one_byte: 1, a_name_that_has_thirty_two_bytes: 2 };
        assert_eq!(decode_strict::<Wordy>(&encode(&wordy).unwrap()).unwrap(), wordy);
    }

    #[test]
    fn invalid_documents_are_an_error_that_names_the_type() {
        let error = decode::<Newer>(b"\xc1\xff").unwrap_err();
        assert_eq!(error.to_string(), "2 bytes are not a valid Newer");
    }

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Marker;

    /// Every form that serde gives a value.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Tree {
        Leaf,
        Marked(Marker),
        Numbers(u64, i64, u8, i16, bool),
        Floats(f32, f64),
        Text(String, char),
        Bytes(#[serde(with = "binary")] std::sync::Arc<[u8]>),
        Address(SocketAddr, uuid::Uuid),
        Branch { optional: Option<Box<Tree>>, list: Vec<Tree>, map: BTreeMap<u32, Tree> },
    }

    fn trees() -> impl Strategy<Value = Tree> {
        // Shifts give numbers and lengths of every width.
        let number = || (any::<i64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift);
        let length = || (0..100_000_usize, 0..17_u32).prop_map(|(length, shift)| length >> shift);
        let leaves = prop_oneof![
            Just(Tree::Leaf),
            Just(Tree::Marked(Marker)),
            (number(), number(), any::<(u8, i16, bool)>()).prop_map(|(a, b, (c, d, e))| Tree::Numbers(
                a.unsigned_abs(),
                b,
                c,
                d,
                e
            )),
            (-1e9..1e9_f32, -1e99..1e99_f64).prop_map(|(a, b)| Tree::Floats(a, b)),
            (length(), any::<char>()).prop_map(|(len, char)| Tree::Text("ä".repeat(len), char)),
            length().prop_map(|len| Tree::Bytes(vec![0xc1; len].into())),
            any::<(std::net::IpAddr, u16, u128)>()
                .prop_map(|(ip, port, id)| Tree::Address((ip, port).into(), uuid::Uuid::from_u128(id))),
        ];
        leaves.prop_recursive(3, 60, 20, |tree| {
            let map = prop::collection::btree_map(any::<u32>(), tree.clone(), 0..20);
            (prop::option::of(tree.clone()), prop::collection::vec(tree, 0..20), map)
                .prop_map(|(optional, list, map)| Tree::Branch { optional: optional.map(Box::new), list, map })
        })
    }

    proptest! {
        #[test]
        fn every_form_of_value_is_read_back_or_skipped(tree in trees()) {
            #[derive(Serialize)]
            struct WithTree<'a> { tree: &'a Tree, a: u32 }
            prop_assert_eq!(&decode_strict::<Tree>(&encode(&tree).unwrap()).unwrap(), &tree);
            prop_assert_eq!(decode::<Older>(&encode(&WithTree { tree: &tree, a: 7 }).unwrap()).unwrap().a, 7);
        }

        #[test]
        fn damaged_documents_give_an_error_or_what_rmp_serde_reads(
            tree in trees(), at in any::<prop::sample::Index>(), byte in any::<u8>(),
        ) {
            let mut bytes = encode(&tree).unwrap();
            let at = at.index(bytes.len());
            prop_assert!(decode::<Tree>(&bytes[..at]).is_err());
            bytes[at] = byte;
            if let Ok(read) = decode::<Tree>(&bytes) {
                // Encoded, because a float may have become NaN.
                prop_assert_eq!(encode(&read).unwrap(), encode(&rmp_serde::from_slice::<Tree>(&bytes).unwrap()).unwrap());
            }
        }
    }

    #[test]
    fn an_unknown_field_is_named_by_its_path() {
        let newer = BTreeMap::from([("key", vec![Err(0), Ok::<_, u8>(Newer::default())])]);
        let error = decode_strict::<BTreeMap<String, Vec<Result<Older, u8>>>>(&encode(&newer).unwrap()).err().unwrap();
        assert!(error.to_string().contains("the unknown field \"key.1.Ok.b\""), "{error}");
    }

    #[test]
    fn endless_nesting_and_huge_lengths_are_refused() {
        let cause = |bytes: &[u8]| match decode::<serde_json::Value>(bytes) {
            Err(Error::Decode { source, .. }) => source.to_string(),
            other => format!("{other:?}"),
        };
        assert_eq!(cause(&[0x91; 100_000]), "more than 1024 levels of nesting");
        assert_eq!(cause(b"\xdd\xff\xff\xff\xff\x01"), "the document is truncated");
    }
}
