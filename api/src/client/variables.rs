//! Variables and root keys.

use http::{Method, StatusCode};
use orch_model::Nanos;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::variable::{
    KeyringDeleteResponse, KeyringRotateResponse, RecoveredKeys, RecoveryKey, RootKeyMeta, Variable,
};

/// Outcome of a conditional write.
#[derive(Debug, Clone, PartialEq)]
pub enum VariableWritten {
    /// The variable as it is stored now.
    Done(Variable),
    /// The write was refused: the variable has changed, or is locked. This is the stored variable, without items.
    Conflict(Variable),
}

/// A change of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockOperation {
    Acquire,
    Renew,
    Release,
}

impl Client {
    /// The variables, without their items.
    pub async fn variables(&self, options: &QueryOptions) -> Result<(Vec<Variable>, QueryMeta), Error> {
        self.get("/v1/vars", options).await
    }

    /// A variable with its items.
    pub async fn variable(&self, at: &str, options: &QueryOptions) -> Result<(Variable, QueryMeta), Error> {
        self.get(&variable_path(at), options).await
    }

    /// Writes a variable; with `check_index`, only if it was last written at that index (0: if it does not exist).
    pub async fn put_variable(&self, variable: &Variable, check_index: Option<u64>) -> Result<VariableWritten, Error> {
        let check = check_index.map(|index| index.to_string());
        let params: Vec<_> = check.iter().map(|index| ("cas", index.as_str())).collect();
        conflict(self.write(Method::PUT, &variable_path(&variable.path), &params, Some(variable)).await)
    }

    /// Acquires, renews or releases the lock in `variable`.
    pub async fn lock_variable(&self, variable: &Variable, operation: LockOperation) -> Result<VariableWritten, Error> {
        let operation = match operation {
            LockOperation::Acquire => "lock-acquire",
            LockOperation::Renew => "lock-renew",
            LockOperation::Release => "lock-release",
        };
        conflict(self.write(Method::PUT, &variable_path(&variable.path), &[(operation, "")], Some(variable)).await)
    }

    /// Deletes a variable. `Some` is a conflict, with the stored variable.
    pub async fn delete_variable(&self, at: &str, check_index: Option<u64>) -> Result<Option<Variable>, Error> {
        let check = check_index.map(|index| index.to_string());
        let params: Vec<_> = check.iter().map(|index| ("cas", index.as_str())).collect();
        let deleted = self.write_bytes(Method::DELETE, &variable_path(at), &params, NO_BODY).await;
        match conflict(deleted.map(|_| Variable::default()))? {
            VariableWritten::Done(_) => Ok(None),
            VariableWritten::Conflict(stored) => Ok(Some(stored)),
        }
    }

    /// The root keys of the cluster.
    pub async fn root_keys(&self) -> Result<Vec<RootKeyMeta>, Error> {
        self.get("/v1/operator/keyring/keys", &QueryOptions::default()).await.map(|(keys, _)| keys)
    }

    /// Creates a root key, which becomes active now or at `publish_at`. With `full`, all secrets are encrypted again.
    pub async fn rotate_root_keys(&self, full: bool, publish_at: Option<Nanos>) -> Result<RootKeyMeta, Error> {
        let publish_at = publish_at.map(|at| at.0.to_string());
        let mut params: Vec<_> = publish_at.iter().map(|at| ("publish_time", at.as_str())).collect();
        if full {
            params.push(("full", "true"));
        }
        let rotated: KeyringRotateResponse =
            self.write(Method::PUT, "/v1/operator/keyring/rotate", &params, NO_BODY).await?;
        Ok(rotated.key)
    }

    /// Creates the recovery key, which no later request shows.
    pub async fn create_recovery_key(&self, replace: bool) -> Result<String, Error> {
        let params = [("replace", "true")];
        let params = if replace { &params[..] } else { &[] };
        let created: RecoveryKey = self.write(Method::PUT, "/v1/orch/keyring/recovery-key", params, NO_BODY).await?;
        Ok(created.recovery_key)
    }

    /// Gives the servers the key-encryption keys again that a recovery key opens.
    pub async fn recover_keys(&self, recovery_key: String) -> Result<RecoveredKeys, Error> {
        let body = RecoveryKey { recovery_key };
        self.write(Method::PUT, "/v1/orch/keyring/recover", &[], Some(&body)).await
    }

    /// Deletes a root key; with `force`, also a key that still encrypts something.
    pub async fn delete_root_key(&self, id: &str, force: bool) -> Result<KeyringDeleteResponse, Error> {
        let params = [("force", "true")];
        let params = if force { &params[..] } else { &[] };
        self.write(Method::DELETE, &path(["operator", "keyring", "key", id]), params, NO_BODY).await
    }
}

/// The route of a variable. The slashes of its path are not escaped.
fn variable_path(at: &str) -> String {
    path(["var"].into_iter().chain(at.split('/')))
}

/// Distinguishes a conflict, whose answer is the stored variable, from other errors.
fn conflict(written: Result<Variable, Error>) -> Result<VariableWritten, Error> {
    match written {
        Ok(variable) => Ok(VariableWritten::Done(variable)),
        Err(Error::Status { status: StatusCode::CONFLICT, message }) => match serde_json::from_str(&message) {
            Ok(stored) => Ok(VariableWritten::Conflict(stored)),
            Err(_) => Err(Error::Status { status: StatusCode::CONFLICT, message }),
        },
        Err(error) => Err(error),
    }
}
