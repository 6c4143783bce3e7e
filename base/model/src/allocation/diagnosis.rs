//! The causes of task events, for programs. The text of an event is only for users.

use serde::{Deserialize, Serialize};

/// What a task waits for, or why it has failed, where the type of its event does not say so.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    pub code: EventCode,
    /// In words for users: `variable db/main, service db`, or `image redis:0 not found`.
    pub subject: Box<str>,
    /// The path, name or ID of the first thing in `subject`; may be empty.
    pub name: Box<str>,
    /// The error behind it; may be empty, and may quote a secret.
    pub detail: Box<str>,
}

/// The code of a [`Diagnosis`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventCode {
    AwaitsVariable,
    AwaitsService,
    /// Any other input of a template.
    AwaitsTemplateData,
    AwaitsSecrets,
    AwaitsIdentity,
    AwaitsVolume,
    /// The disk of the previous allocation.
    AwaitsMigration,
    /// Another task of the group.
    AwaitsTask,
    AwaitsDownloadWindow,
    FailedCheck,
    FailedPull,
    ImageNotFound,
    /// A secret cannot be renewed or read again.
    StaleSecret,
    /// The script that makes the task read a changed file has failed.
    FailedReload,
    /// A code of a newer version.
    #[default]
    #[serde(other)]
    Unknown,
}

impl EventCode {
    /// The code in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AwaitsVariable => "awaits_variable",
            Self::AwaitsService => "awaits_service",
            Self::AwaitsTemplateData => "awaits_template_data",
            Self::AwaitsSecrets => "awaits_secrets",
            Self::AwaitsIdentity => "awaits_identity",
            Self::AwaitsVolume => "awaits_volume",
            Self::AwaitsMigration => "awaits_migration",
            Self::AwaitsTask => "awaits_task",
            Self::AwaitsDownloadWindow => "awaits_download_window",
            Self::FailedCheck => "failed_check",
            Self::FailedPull => "failed_pull",
            Self::ImageNotFound => "image_not_found",
            Self::StaleSecret => "stale_secret",
            Self::FailedReload => "failed_reload",
            Self::Unknown => "unknown",
        }
    }

    /// Whether the task goes on by itself once the subject is there.
    pub const fn is_wait(self) -> bool {
        match self {
            Self::AwaitsVariable
            | Self::AwaitsService
            | Self::AwaitsTemplateData
            | Self::AwaitsSecrets
            | Self::AwaitsIdentity
            | Self::AwaitsVolume
            | Self::AwaitsMigration
            | Self::AwaitsTask
            | Self::AwaitsDownloadWindow => true,
            Self::FailedCheck
            | Self::FailedPull
            | Self::ImageNotFound
            | Self::StaleSecret
            | Self::FailedReload
            | Self::Unknown => false,
        }
    }
}

impl Diagnosis {
    pub fn new(code: EventCode, subject: impl Into<Box<str>>) -> Self {
        Self { code, subject: subject.into(), ..Self::default() }
    }

    /// The wait for the volume `name`.
    pub fn of_volume(name: &str, cause: impl Into<Box<str>>) -> Self {
        Self { name: name.into(), ..Self::new(EventCode::AwaitsVolume, format!("volume {name}")).because(cause) }
    }

    #[must_use]
    pub fn because(self, detail: impl Into<Box<str>>) -> Self {
        Self { detail: detail.into(), ..self }
    }
}

/// The subject with its detail.
impl std::fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.detail.is_empty() { f.write_str(&self.subject) } else { write!(f, "{}: {}", self.subject, self.detail) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document;

    #[test]
    fn the_code_of_a_newer_node_is_read_as_unknown() {
        let newer = document::encode(&serde_json::json!({ "code": "awaits_rain", "subject": "rain" })).unwrap();
        assert_eq!(document::decode::<Diagnosis>(&newer).unwrap(), Diagnosis::new(EventCode::Unknown, "rain"));
    }
}
