//! Root keys, which encrypt the secrets in the replicated state, and data that is encrypted with them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::document::binary;
use crate::ids::{AclTokenId, Namespace, RootKeyId, SigningKeyId, StateIndex};
use crate::time::Timestamp;

/// Encrypted data. The keyring of the servers seals and opens it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The root key that it is encrypted with.
    pub key_id: RootKeyId,
    #[serde(with = "binary")]
    pub bytes: Arc<[u8]>,
}

impl Sealed {
    /// Tells one encryption from another, even of the same data: its first bytes, which are random.
    pub fn nonce(&self) -> u64 {
        self.bytes.iter().take(8).fold(0, |nonce, byte| nonce << 8 | u64::from(*byte))
    }
}

/// A record that holds encrypted data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SealedRecord {
    Variable {
        namespace: Namespace,
        path: String,
    },
    AclToken(AclTokenId),
    /// The certificate authority with this create index.
    CertificateAuthority(StateIndex),
    /// A predecessor that the certificate authority with this create index names, by its position.
    FormerAuthority {
        successor: StateIndex,
        position: usize,
    },
    /// Items that a variable had got at `index`.
    FormerItems {
        namespace: Namespace,
        path: String,
        index: StateIndex,
    },
    /// A key that signs identities.
    SigningKey(SigningKeyId),
    /// The client secret of an auth method.
    AuthMethod(String),
    /// The secrets and mount flags of a CSI volume.
    CsiVolume {
        namespace: Namespace,
        id: String,
    },
    /// The URL of a notifier.
    Notifier {
        namespace: Namespace,
        name: String,
    },
}

impl SealedRecord {
    /// The associated data of the encryption, so that the secret cannot be decrypted in another record.
    pub fn seal_context(&self) -> Vec<u8> {
        match self {
            Self::Variable { namespace, path } | Self::FormerItems { namespace, path, index: _ } => {
                format!("variable\0{namespace}\0{path}").into_bytes()
            }
            Self::AclToken(accessor) => format!("acl-token/{accessor}").into_bytes(),
            // Its index is not known yet when its key is encrypted.
            Self::CertificateAuthority(_) | Self::FormerAuthority { .. } => b"certificate authority".to_vec(),
            Self::SigningKey(id) => format!("signing key {id}").into_bytes(),
            Self::AuthMethod(name) => format!("auth method {name}").into_bytes(),
            Self::CsiVolume { namespace, id } => format!("csi volume\0{namespace}\0{id}").into_bytes(),
            Self::Notifier { namespace, name } => format!("notifier\0{namespace}\0{name}").into_bytes(),
        }
    }

    /// For messages to users, such as "a variable".
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Variable { .. } => "a variable",
            Self::AclToken(_) => "an ACL token",
            Self::CertificateAuthority(_) | Self::FormerAuthority { .. } => "a certificate authority",
            Self::FormerItems { .. } => "a former value of a variable",
            Self::SigningKey(_) => "a key that signs identities",
            Self::AuthMethod(_) => "the client secret of an auth method",
            Self::CsiVolume { .. } => "the secrets of a volume",
            Self::Notifier { .. } => "the URL of a notifier",
        }
    }
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed({} bytes with key {})", self.bytes.len(), self.key_id)
    }
}

/// A root key, as the replicated state stores it: encrypted with key-encryption keys, which never enter the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootKey {
    pub id: RootKeyId,
    pub state: RootKeyState,
    /// The key, encrypted with each key-encryption key. Any one of them opens it.
    pub wrapped: Vec<WrappedKey>,
    /// When it was created.
    pub created: Timestamp,
    /// When a key that was published before becomes or became active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish_at: Option<Timestamp>,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// A root key that is encrypted with one key-encryption key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// Id of the key-encryption key.
    pub wrapped_by: String,
    #[serde(with = "binary")]
    pub bytes: Arc<[u8]>,
}

impl fmt::Debug for WrappedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WrappedKey(by {})", self.wrapped_by)
    }
}

/// A key-encryption key that is encrypted with a recovery key, which only an operator has.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoverableKey {
    /// Id of the key-encryption key.
    pub id: String,
    #[serde(with = "binary")]
    pub bytes: Arc<[u8]>,
    /// When the recovery key was created.
    pub created: Timestamp,
}

impl fmt::Debug for RecoverableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecoverableKey({})", self.id)
    }
}

/// What a root key is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RootKeyState {
    /// New secrets are encrypted with it. One key is active.
    Active,
    /// It only decrypts.
    Inactive,
    /// It will become active.
    Prepublished,
    /// It only decrypts, and everything that it encrypts is being encrypted again with the active key.
    Rekeying,
}

impl RootKeyState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Inactive => "inactive",
            Self::Prepublished => "prepublished",
            Self::Rekeying => "rekeying",
        }
    }
}

impl fmt::Display for RootKeyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
