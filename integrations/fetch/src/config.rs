//! Configuration of artifact downloads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::aws::AwsProfile;

const HALF_AN_HOUR: Duration = Duration::from_secs(30 * 60);
const HUNDRED_GB: u64 = 100_000_000_000;

/// Limits and isolation of downloads, from the agent's `client { artifact { … } }` block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Absolute path of the program that runs as the child process. It gets [`crate::CHILD`] as its first argument.
    pub exe: PathBuf,
    /// Directory for incomplete downloads, created if missing.
    ///
    /// On the file system of the allocations, finished files are moved instead of copied. All parent directories need
    /// the mode bit `o+x`: below an agent that runs as root, the child runs as `nobody`.
    pub scratch: PathBuf,
    /// Size of the artifacts that the node keeps for later starts, in bytes; 0 keeps none. Default 10 GB.
    pub cache_size: u64,
    /// Maximum size of a download over HTTP or S3, in bytes; 0 is unlimited. Default 100 GB.
    pub http_max_size: u64,
    /// Timeout of one HTTP request, including its body. Default 30 minutes.
    pub http_read_timeout: Duration,
    /// Timeout of a git download, including retries. Default 30 minutes.
    pub git_timeout: Duration,
    /// Timeout of an S3 download, including retries. Default 30 minutes.
    pub s3_timeout: Duration,
    /// Maximum unpacked size of an archive, a repository or an S3 directory, in bytes; 0 is unlimited. Default 100 GB.
    pub decompression_size_limit: u64,
    /// Maximum number of entries of an archive or an S3 directory; 0 is unlimited. Default 4096.
    pub decompression_file_count_limit: u64,
    /// Runs the child without Landlock, so that only file permissions restrict it. Default false.
    pub disable_filesystem_isolation: bool,
    /// Skips the check for symbolic links that lead out of the artifact. Default false.
    pub disable_artifact_inspection: bool,
    /// Paths that the child may access besides its scratch directory and the system's libraries and certificates.
    pub filesystem_isolation_extra_paths: Vec<ExtraPath>,
    /// Names of environment variables that the child inherits, such as `HTTPS_PROXY` or `AWS_PROFILE`.
    pub set_environment_variables: Vec<String>,
    /// Profile with the AWS keys for artifacts that set none, unless the child inherits keys. Default none.
    ///
    /// The instance's own IAM role is never used: jobs must not get the rights of the node.
    pub aws_profile: Option<AwsProfile>,
    /// Allows `file://` sources: files, directories and git repositories of the node. Default false.
    pub allow_file: bool,
    /// A netrc file with logins for HTTP and for git over HTTP; a missing file is ignored.
    ///
    /// Default none.
    pub netrc: Option<PathBuf>,
    /// Bytes per second of all downloads over HTTP and S3 together; 0, the default, is unlimited.
    pub rate: u64,
    /// Maximum number of attempts if a download fails with transient errors, and makes no progress. Default 3.
    pub attempts: u32,
    /// Delay before the first retry; doubles with each one, up to ten seconds. Default 500 ms.
    pub backoff: Duration,
}

impl Config {
    /// The default configuration for a child program and a scratch directory.
    pub fn new(exe: impl Into<PathBuf>, scratch: impl Into<PathBuf>) -> Self {
        Self {
            exe: exe.into(),
            scratch: scratch.into(),
            cache_size: HUNDRED_GB / 10,
            http_max_size: HUNDRED_GB,
            http_read_timeout: HALF_AN_HOUR,
            git_timeout: HALF_AN_HOUR,
            s3_timeout: HALF_AN_HOUR,
            decompression_size_limit: HUNDRED_GB,
            decompression_file_count_limit: 4096,
            disable_filesystem_isolation: false,
            disable_artifact_inspection: false,
            filesystem_isolation_extra_paths: Vec::new(),
            set_environment_variables: Vec::new(),
            aws_profile: None,
            allow_file: false,
            netrc: None,
            rate: 0,
            attempts: 3,
            backoff: Duration::from_millis(500),
        }
    }

    /// Sets [`aws_profile`](Self::aws_profile) from the variables in `env` that the child inherits.
    pub fn find_aws_profile(&mut self, env: &BTreeMap<String, String>) {
        let passed = |name: &str| {
            let is_passed = self.set_environment_variables.iter().any(|known| known == name);
            env.get(name).filter(|value| is_passed && !value.is_empty()).cloned()
        };
        self.aws_profile = AwsProfile::configured(passed, env.get("HOME").map(String::as_str));
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits {
            download_bytes: self.http_max_size,
            unpacked_bytes: self.decompression_size_limit,
            unpacked_entries: self.decompression_file_count_limit,
            http_timeout: self.http_read_timeout,
            git_timeout: self.git_timeout,
            s3_timeout: self.s3_timeout,
            rate: self.rate,
            silence: None,
            attempts: self.attempts,
            backoff: self.backoff,
        }
    }

    /// Timeout after which the child is killed: one minute more than the longest configured timeout, at least 31
    /// minutes.
    pub fn deadline(&self) -> Duration {
        let longest =
            [self.http_read_timeout, self.git_timeout, self.s3_timeout].into_iter().fold(HALF_AN_HOUR, Duration::max);
        longest.saturating_add(Duration::from_secs(60))
    }
}

/// The limits that the child enforces; 0 bytes or entries means unlimited.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) download_bytes: u64,
    pub(crate) unpacked_bytes: u64,
    pub(crate) unpacked_entries: u64,
    pub(crate) http_timeout: Duration,
    pub(crate) git_timeout: Duration,
    pub(crate) s3_timeout: Duration,
    /// Bytes per second; 0 is unlimited.
    pub(crate) rate: u64,
    /// Time without a byte after which the source counts as away, if that is sooner than the other timeouts.
    pub(crate) silence: Option<Duration>,
    pub(crate) attempts: u32,
    pub(crate) backoff: Duration,
}

/// A path that the child may access, written as `<f|d>:<rights>:<absolute path>`, for example `d:rx:/opt/bin`.
///
/// The rights are `r` (read), `w` (write), `c` (create and remove) and `x` (execute).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraPath {
    pub path: PathBuf,
    pub read: bool,
    pub write: bool,
    pub create: bool,
    pub execute: bool,
}

impl FromStr for ExtraPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let refuse = || format!("{text:?} must be <f|d>:<some of rwcx>:<absolute path>, such as d:rx:/opt/bin");
        let mut parts = text.splitn(3, ':');
        let (Some("f" | "d"), Some(rights), Some(path)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(refuse());
        };
        if rights.is_empty() || !rights.chars().all(|right| "rwcx".contains(right)) || !path.starts_with('/') {
            return Err(refuse());
        }
        let has = |right| rights.contains(right);
        Ok(Self { path: path.into(), read: has('r'), write: has('w'), create: has('c'), execute: has('x') })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_aws_profile_is_read_only_from_inherited_variables() {
        let env = [("AWS_PROFILE", "ci"), ("HOME", "/root")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut config = Config::new("/exe", "/scratch");
        config.find_aws_profile(&env.clone().into());
        assert_eq!(config.aws_profile, None);
        config.set_environment_variables = vec!["AWS_PROFILE".to_owned()];
        config.find_aws_profile(&env.into());
        let expected = AwsProfile { file: "/root/.aws/credentials".into(), name: "ci".to_owned() };
        assert_eq!(config.aws_profile, Some(expected));
    }

    #[test]
    fn extra_paths_need_a_kind_rights_and_an_absolute_path() {
        let path: ExtraPath = "d:rx:/opt/bin:odd".parse().unwrap();
        assert_eq!(
            path,
            ExtraPath { path: "/opt/bin:odd".into(), read: true, write: false, create: false, execute: true }
        );
        for bad in ["", "/opt", "x:r:/opt", "d::/opt", "d:q:/opt", "f:r:opt"] {
            assert!(bad.parse::<ExtraPath>().is_err(), "{bad:?} was accepted");
        }
    }
}
