//! Parser for artifact sources in go-getter's syntax.
//!
//! The result depends on the text alone: no file or host is looked up.

mod checksum;
mod detect;
mod options;
mod s3;

use std::path::PathBuf;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use serde::{Deserialize, Serialize};

pub(crate) use checksum::{Checksum, HexDigest, from_listing};
use detect::Scheme;
use options::SourceOptions;
pub(crate) use s3::S3Location;

use crate::netrc::Login;
use crate::request::{Mode, Request};
use crate::unpack::Archive;

const MAX_SOURCE_BYTES: usize = 64 * 1024;

/// A parsed source: where the artifact is, and how to process the download.
#[derive(Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) place: Location,
    /// Path inside the archive, repository or directory; relative and without `.` and `..`.
    pub(crate) subdirectory: Option<String>,
    /// Format in which a downloaded file is unpacked; `None` keeps it as it is.
    pub(crate) archive: Option<Archive>,
    pub(crate) checksum: Option<Checksum>,
    /// Name of a single downloaded file; empty if the source has none.
    pub(crate) filename: String,
    /// Login for HTTP. It is sent to the host of the source only, never after a redirect to another one.
    pub(crate) login: Option<Login>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Location {
    Http {
        url: String,
    },
    Git(GitLocation),
    S3(S3Location),
    /// A file or directory of the node.
    File {
        path: PathBuf,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GitLocation {
    /// Without user and password, except for SSH.
    pub(crate) url: String,
    /// Branch, tag or commit.
    pub(crate) reference: Option<String>,
    pub(crate) depth: Option<u32>,
    /// Content of a private key file.
    pub(crate) sshkey: Option<String>,
}

impl Source {
    /// Parses the source and options of a request. The error is the end of a message with the artifact as subject.
    pub(crate) fn parse(request: &Request, allow_file: bool) -> Result<Self, String> {
        let text = request.source.trim();
        if text.is_empty() || text.len() > MAX_SOURCE_BYTES || text.contains(|c: char| c.is_control()) {
            return Err("the source is empty, too long or has control characters".into());
        }
        let (address, subdirectory) = split_subdirectory(text);
        let detected = detect::detect(&address)?;
        let subdirectory =
            [detected.subdirectory.as_deref(), subdirectory.as_deref()].into_iter().flatten().collect::<Vec<_>>();
        let subdirectory = clean_subdirectory(&subdirectory.join("/"))?;
        let mut url = Url::parse(&detected.url).map_err(|error| format!("the source is not a URL ({error})"))?;
        let login = take_login(&mut url);
        let mut options = SourceOptions::parse(&mut url, &request.options);

        let checksum = options.take("checksum").map(|text| Checksum::parse(&text)).transpose()?;
        let archive = options.take("archive");
        let filename = options.take("filename");
        let place = match detected.scheme {
            Scheme::Http => {
                options.write_to(&mut url);
                Location::Http { url: url.into() }
            }
            Scheme::Git => Location::Git(git(url, options, allow_file)?),
            Scheme::S3 => Location::S3(S3Location::parse(&url, &mut options)?),
            Scheme::File if allow_file => {
                Location::File { path: url.to_file_path().map_err(|()| "the source is not an absolute path")? }
            }
            Scheme::File => return Err(FILES_NOT_ALLOWED.into()),
        };
        let last = last_segment(&place);
        let archive = match &place {
            Location::Git(_) => None,
            Location::Http { .. } | Location::S3(_) | Location::File { .. } => {
                Archive::choose(archive.as_deref(), &last)?
            }
        };
        let filename = match filename {
            Some(name) if is_file_name(&name) => name,
            Some(name) => return Err(format!("the option filename = {name:?} is not a file name")),
            None if is_file_name(&last) => last,
            None => String::new(),
        };
        let source = Self { place, subdirectory, archive, checksum, filename, login };
        source.check(request)?;
        Ok(source)
    }

    /// Rejects combinations of source, options and mode that cannot work.
    fn check(&self, request: &Request) -> Result<(), String> {
        if !request.headers.is_empty() && !self.speaks_http() {
            return Err("only sources over http and https can have headers".into());
        }
        match &self.place {
            Location::Git(_) => {
                if self.checksum.is_some() {
                    return Err("a repository has no checksum: set the option ref to a commit".into());
                }
                if request.mode == Mode::File && self.subdirectory.is_none() {
                    return Err("mode \"file\" needs the path of a file in the repository, after //".into());
                }
            }
            Location::Http { .. } if self.archive.is_none() => {
                if request.mode == Mode::Dir {
                    return Err("mode \"dir\" needs an archive, a repository or an S3 directory".into());
                }
                if self.subdirectory.is_some() {
                    return Err("a subdirectory (//) needs an archive or a repository".into());
                }
                if self.filename.is_empty() && request.mode == Mode::Any {
                    return Err("the URL has no file name: set the option filename, or mode = \"file\"".into());
                }
            }
            Location::Http { .. } | Location::S3(_) | Location::File { .. } => {}
        }
        if self.archive.is_some_and(|archive| !archive.is_tree()) && request.mode == Mode::Dir {
            return Err("mode \"dir\" needs an archive of several files, not one compressed file".into());
        }
        Ok(())
    }

    fn speaks_http(&self) -> bool {
        match &self.place {
            Location::Http { .. } => true,
            Location::Git(git) => git.url.starts_with("http"),
            Location::S3(_) | Location::File { .. } => false,
        }
    }

    /// The host to look up in a netrc file; `None` for sources that are not fetched over HTTP.
    pub(crate) fn login_host(&self) -> Option<String> {
        let url = match &self.place {
            Location::Http { url } => url,
            Location::Git(git) if git.url.starts_with("http") => &git.url,
            Location::Git(_) | Location::S3(_) | Location::File { .. } => return None,
        };
        Url::parse(url).ok()?.host_str().map(str::to_owned)
    }
}

const FILES_NOT_ALLOWED: &str = "files of the node are not allowed as sources: serve them over http, git or s3, \
                        or set `allow_file` in the node's `client { artifact { } }`";

/// Splits off `//subdirectory`. The query stays in the address.
fn split_subdirectory(text: &str) -> (String, Option<String>) {
    let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    let start = path.find("://").map_or(0, |at| at + 3);
    match path[start..].find("//") {
        None => (text.to_owned(), None),
        Some(at) => (format!("{}{query}", &path[..start + at]), Some(path[start + at + 2..].to_owned())),
    }
}

fn clean_subdirectory(text: &str) -> Result<Option<String>, String> {
    let decoded = percent_decode_str(text).decode_utf8().map_err(|_| "the subdirectory is not UTF-8")?;
    let parts: Vec<&str> = decoded.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    if parts.contains(&"..") || decoded.contains('\0') {
        return Err(format!("the subdirectory {decoded:?} leads out of the artifact"));
    }
    Ok((!parts.is_empty()).then(|| parts.join("/")))
}

/// Removes user and password from an HTTP URL, so that they end up in no log, command line or git configuration.
fn take_login(url: &mut Url) -> Option<Login> {
    if !matches!(url.scheme(), "http" | "https") || (url.username().is_empty() && url.password().is_none()) {
        return None;
    }
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let login = Login { user: decoded(url.username()), password: decoded(url.password().unwrap_or_default()) };
    // These fail only for URLs without a host.
    (url.set_username("").is_ok() && url.set_password(None).is_ok()).then_some(login)
}

fn is_file_name(text: &str) -> bool {
    !text.is_empty() && text.len() <= 255 && text != "." && text != ".." && !text.contains(['/', '\0'])
}

/// The last component of the path.
fn last_segment(place: &Location) -> String {
    let path = match place {
        Location::Http { url } => Url::parse(url).map(|url| url.path().to_owned()).unwrap_or_default(),
        Location::S3(s3) => return s3.key.rsplit('/').next().unwrap_or_default().to_owned(),
        Location::File { path } => return path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        Location::Git(_) => return String::new(),
    };
    let last = path.rsplit('/').next().unwrap_or_default();
    percent_decode_str(last).decode_utf8_lossy().into_owned()
}

fn git(mut url: Url, mut options: SourceOptions, allow_file: bool) -> Result<GitLocation, String> {
    let reference = options.take("ref").filter(|text| !text.is_empty());
    if reference.as_ref().is_some_and(|text| text.starts_with('-') || text.contains(char::is_whitespace)) {
        return Err("the option ref must be a branch, tag or commit".into());
    }
    let depth = match options.take("depth").as_deref() {
        None | Some("") | Some("0") => None,
        Some(text) => Some(text.parse().map_err(|_| format!("the option depth = {text:?} is not a number"))?),
    };
    let sshkey = options.take("sshkey").filter(|text| !text.is_empty()).map(|text| decode_key(&text)).transpose()?;
    match url.scheme() {
        "https" | "http" | "ssh" | "git" => {}
        "file" if allow_file => {}
        "file" => return Err(FILES_NOT_ALLOWED.into()),
        other => return Err(format!("git over {other} is not supported: use https, http or ssh")),
    }
    // ssh would take them for options, such as `-oProxyCommand=…`.
    if [url.username(), url.host_str().unwrap_or_default(), url.path()].iter().any(|part| part.starts_with('-')) {
        return Err("user, host and path must not begin with a dash".into());
    }
    options.write_to(&mut url);
    Ok(GitLocation { url: url.into(), reference, depth, sshkey })
}

fn decode_key(text: &str) -> Result<String, String> {
    // In a query, + was decoded to a space.
    let decoded = BASE64_STANDARD.decode(text.trim().replace(' ', "+"));
    let key = decoded.ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let mut key = key.ok_or("the option sshkey is not a Base64-encoded private key")?;
    if !key.ends_with('\n') {
        key.push('\n');
    }
    Ok(key)
}

#[cfg(test)]
mod tests;
