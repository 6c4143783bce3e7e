//! Settings of the web UI, and the policy that confines its pages.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Settings of the web UI.
#[derive(Debug, Clone, Default)]
pub struct UiSettings {
    /// Whether `/ui/` only says that the UI is switched off.
    pub is_disabled: bool,
    /// Whether pages hide the controls that change something.
    pub is_read_only: bool,
    /// Path under which a proxy serves this agent, as [`base_path`] returns it.
    pub base_path: String,
    /// The cluster's name on each page.
    pub label: UiLabel,
    /// Names and addresses of other programs' pages.
    pub links: Vec<(&'static str, String)>,
    /// Sources that replace those of a directive of the content security policy, such as `img-src`.
    pub policy: BTreeMap<&'static str, Vec<String>>,
    /// The pages in the binary.
    pub files: UiFiles,
    /// The output of `npm run watch` in a checkout, whose files take the place of those in the binary.
    pub checkout: Option<PathBuf>,
}

/// A name and CSS colours that tell one cluster from another. Each may be empty.
#[derive(Debug, Clone, Default)]
pub struct UiLabel {
    /// The name.
    pub text: String,
    /// Colour behind it.
    pub background_color: String,
    /// Its colour.
    pub text_color: String,
}

/// The files of the web UI; none if the binary was built without it.
#[derive(Clone, Copy, Default)]
pub struct UiFiles {
    /// Changes with any file.
    pub hash: &'static str,
    /// Paths with their contents, compressed with gzip.
    pub files: &'static [(&'static str, &'static [u8])],
}

impl fmt::Debug for UiFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UiFiles").field("hash", &self.hash).finish_non_exhaustive()
    }
}

const POLICY: [(&str, &str); 11] = [
    ("default-src", "'none'"),
    ("script-src", "'self'"),
    ("style-src", "'self'"),
    ("connect-src", "'self'"),
    ("img-src", "'self' data: blob:"),
    ("font-src", "'self'"),
    ("base-uri", "'none'"),
    ("form-action", "'none'"),
    ("frame-ancestors", "'none'"),
    ("require-trusted-types-for", "'script'"),
    ("trusted-types", "orch"),
];

impl UiSettings {
    /// The value of the header `Content-Security-Policy`.
    pub(super) fn content_security_policy(&self) -> String {
        let directive = |(name, default): (&str, &str)| match self.policy.get(name) {
            Some(sources) => format!("{name} {}", sources.join(" ")),
            None => format!("{name} {default}"),
        };
        POLICY.map(directive).join("; ")
    }
}

/// `given` as `/a/b`, or empty for the root. `None` unless its parts are plain: it becomes part of pages and redirects.
pub fn base_path(given: &str) -> Option<String> {
    let is_plain = |part: &str| {
        !matches!(part, "." | "..") && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    let parts = given.split('/').filter(|part| !part.is_empty());
    parts.map(|part| is_plain(part).then(|| format!("/{part}"))).collect()
}
