//! Errors of settings and requests.

/// Why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VaultError {
    /// Vault does not answer, is sealed or overloaded. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// Vault has refused the request. The message is Vault's.
    #[error("{message}")]
    Refused { status: u16, message: String },
}

impl VaultError {
    /// Whether there is nothing at the path of the request.
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }
}
