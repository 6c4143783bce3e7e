//! AWS credentials from the shared credentials file.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct AwsKeys {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
}

/// A profile of a shared credentials file. Its keys are used for artifacts that set none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsProfile {
    pub file: PathBuf,
    pub name: String,
}

impl AwsProfile {
    /// The profile that `AWS_PROFILE` and `AWS_SHARED_CREDENTIALS_FILE` select.
    ///
    /// `None` if neither is set, or if `AWS_ACCESS_KEY_ID` is: keys in the environment take precedence.
    pub(crate) fn configured(variable: impl Fn(&str) -> Option<String>, home: Option<&str>) -> Option<Self> {
        let file = variable("AWS_SHARED_CREDENTIALS_FILE");
        let profile = variable("AWS_PROFILE");
        if variable("AWS_ACCESS_KEY_ID").is_some() || (file.is_none() && profile.is_none()) {
            return None;
        }
        let file = file.or_else(|| Some(format!("{}/.aws/credentials", home?)))?;
        Some(Self { file: file.into(), name: profile.unwrap_or_else(|| "default".to_owned()) })
    }

    /// Finds the profile's keys in the content of its file.
    pub(crate) fn find(&self, text: &str) -> Option<AwsKeys> {
        let mut inside = false;
        let mut id = None;
        let mut secret = None;
        let mut token = None;
        for line in text.lines().map(str::trim) {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                inside = name.0.trim() == self.name;
            } else if let Some((key, value)) = line.split_once('=').filter(|_| inside) {
                let slot = match key.trim() {
                    "aws_access_key_id" => &mut id,
                    "aws_secret_access_key" => &mut secret,
                    "aws_session_token" => &mut token,
                    _ => continue,
                };
                *slot = Some(value.trim().to_owned());
            }
        }
        Some(AwsKeys { id: id?, secret: secret?, token })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_used_only_if_configured_and_no_key_is_set() {
        let configured = |variables: &[(&str, &str)]| {
            let find =
                |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
            let found = AwsProfile::configured(find, Some("/root"));
            found.map(|found| format!("{} {}", found.file.display(), found.name))
        };
        assert_eq!(configured(&[]), None);
        assert_eq!(configured(&[("AWS_PROFILE", "a"), ("AWS_ACCESS_KEY_ID", "id")]), None);
        assert_eq!(configured(&[("AWS_PROFILE", "a")]).as_deref(), Some("/root/.aws/credentials a"));
        assert_eq!(configured(&[("AWS_SHARED_CREDENTIALS_FILE", "/x")]).as_deref(), Some("/x default"));
    }

    #[test]
    fn keys_come_from_the_section_of_the_profile() {
        let text = "[default]\naws_access_key_id = one\naws_secret_access_key=a=b\n\n# more\n[ci]\naws_access_key_id=two\n\
                    aws_secret_access_key = c\naws_session_token = t\nregion = x\n";
        let find = |profile: &str| {
            let found = AwsProfile { file: PathBuf::new(), name: profile.to_owned() }.find(text)?;
            Some((found.id, found.secret, found.token))
        };
        assert_eq!(find("default"), Some(("one".into(), "a=b".into(), None)));
        assert_eq!(find("ci"), Some(("two".into(), "c".into(), Some("t".into()))));
        assert_eq!(find("none"), None);
    }
}
