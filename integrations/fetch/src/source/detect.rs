//! Detects the kind of a source: by a prefix such as `git::`, its URL scheme, or a shorthand such as `github.com/…`.

use super::s3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Git,
    S3,
    File,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Detected {
    pub(super) scheme: Scheme,
    /// Always with a scheme.
    pub(super) url: String,
    /// Path in the repository, from a shorthand such as `github.com/owner/project/path`.
    pub(super) subdirectory: Option<String>,
}

/// Hosts whose repositories can be written as `host/owner/project`.
const CODE_HOSTS: [&str; 3] = ["github.com", "gitlab.com", "bitbucket.org"];

/// Detects the kind of an address, from which `//subdirectory` was split off.
pub(super) fn detect(address: &str) -> Result<Detected, String> {
    let (forced, rest) = match address.split_once("::") {
        Some((getter, rest)) if !getter.is_empty() && getter.chars().all(|c| c.is_ascii_alphanumeric()) => {
            (Some(getter), rest)
        }
        _ => (None, address),
    };
    let found = |scheme, url: String| Ok(Detected { scheme, url, subdirectory: None });
    match forced {
        Some("git") => return git(rest),
        Some("s3") if rest.contains("://") => return found(Scheme::S3, rest.to_owned()),
        Some("s3") => return found(Scheme::S3, format!("https://{rest}")),
        Some("http") | Some("https") => return found(Scheme::Http, rest.to_owned()),
        Some("file") => return found(Scheme::File, file(rest)?),
        Some(other) => return Err(unsupported(other)),
        None => {}
    }
    match rest.split_once("://").map(|(scheme, _)| scheme) {
        Some("http" | "https") => found(Scheme::Http, rest.to_owned()),
        Some("git" | "ssh") => git(rest),
        Some("s3") => found(Scheme::S3, rest.to_owned()),
        Some("file") => found(Scheme::File, rest.to_owned()),
        Some(other) => Err(unsupported(other)),
        None => shorthand(rest),
    }
}

fn unsupported(scheme: &str) -> String {
    let why = match scheme {
        "hg" => "Mercurial repositories are not supported",
        "gcs" | "gs" => "Google Cloud Storage is not supported (its public objects can be fetched over https)",
        _ => return format!("the source type {scheme:?} is not supported: use http, https, git or s3"),
    };
    format!("{why}: use http, https, git or s3")
}

fn git(rest: &str) -> Result<Detected, String> {
    if rest.contains("://") {
        return Ok(Detected { scheme: Scheme::Git, url: rest.to_owned(), subdirectory: None });
    }
    match code_host(rest).or_else(|| scp_like(rest)) {
        Some(found) => Ok(found),
        None if rest.starts_with('/') => Ok(Detected { scheme: Scheme::Git, url: file(rest)?, subdirectory: None }),
        None => Ok(Detected { scheme: Scheme::Git, url: format!("https://{rest}"), subdirectory: None }),
    }
}

fn shorthand(text: &str) -> Result<Detected, String> {
    if let Some(found) = code_host(text).or_else(|| scp_like(text)) {
        return Ok(found);
    }
    let host = text.split(['/', '?']).next().unwrap_or_default();
    if s3::is_amazon(host) {
        return Ok(Detected { scheme: Scheme::S3, url: format!("https://{text}"), subdirectory: None });
    }
    if host.ends_with("googleapis.com") {
        return Err(unsupported("gcs"));
    }
    if text.starts_with('/') {
        return Ok(Detected { scheme: Scheme::File, url: file(text)?, subdirectory: None });
    }
    Err("the source has no known scheme: write https://…, git::…, s3::… or github.com/…".into())
}

/// `github.com/owner/project[/sub]`.
fn code_host(text: &str) -> Option<Detected> {
    let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let mut parts = path.split('/');
    let host = parts.next().filter(|host| CODE_HOSTS.contains(host))?;
    let owner = parts.next().filter(|part| !part.is_empty())?;
    let project = parts.next().filter(|part| !part.is_empty())?;
    let project = project.strip_suffix(".git").unwrap_or(project);
    let rest: Vec<&str> = parts.collect();
    Some(Detected {
        scheme: Scheme::Git,
        url: format!("https://{host}/{owner}/{project}.git{query}"),
        subdirectory: (!rest.is_empty()).then(|| rest.join("/")),
    })
}

/// `git@host:path`.
fn scp_like(text: &str) -> Option<Detected> {
    let (user, rest) = text.split_once('@')?;
    let (host, path) = rest.split_once(':')?;
    let plain = |part: &str| !part.is_empty() && !part.contains(['/', '?', ':', '@']);
    (plain(user) && plain(host) && !path.is_empty()).then(|| Detected {
        scheme: Scheme::Git,
        url: format!("ssh://{user}@{host}/{}", path.trim_start_matches('/')),
        subdirectory: None,
    })
}

fn file(text: &str) -> Result<String, String> {
    match text {
        text if text.starts_with("file://") => Ok(text.to_owned()),
        text if text.starts_with('/') => Ok(format!("file://{text}")),
        _ => Err("a file path must be absolute".into()),
    }
}
