//! The URL of a repository.
//!
//! Only a plain form is accepted, which git, curl and ssh cannot read in another way than this module does.

use std::net::{IpAddr, Ipv6Addr};

const MAX_BYTES: usize = 1024;
const SCHEMES: [(&str, u16); 4] = [("https", 443), ("http", 80), ("ssh", 22), ("git", 9418)];
const PATH_SIGNS: &str = "/-_.~+@=,()[]";
/// The metadata service of AWS for IPv6, which is not in the link-local range.
const AWS_METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepositoryUrl<'a> {
    pub scheme: &'static str,
    /// Without brackets.
    pub host: &'a str,
    pub port: u16,
    /// Its segments.
    path: Vec<&'a str>,
}

/// Whether an address is one at which clouds hand out the credentials of a machine.
pub fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address == AWS_METADATA,
    }
}

/// Whether `url` is below one of `prefixes`.
pub fn is_allowed_url(url: &str, prefixes: &[String]) -> bool {
    let mut prefixes = prefixes.iter().filter_map(|prefix| RepositoryUrl::parse(prefix).ok());
    RepositoryUrl::parse(url).is_ok_and(|url| prefixes.any(|prefix| url.is_below(&prefix)))
}

/// Whether two URLs are likely to be spellings of one repository, such as those for HTTPS and for SSH.
pub(crate) fn is_same_repository(one: &str, other: &str) -> bool {
    let [Ok(one), Ok(other)] = [one, other].map(RepositoryUrl::parse) else { return one == other };
    let place = |url: &RepositoryUrl<'_>| {
        let path = url.path.join("/");
        format!("{}/{}", url.host, path.trim_end_matches(".git").trim_end_matches('/')).to_ascii_lowercase()
    };
    place(&one) == place(&other) && (one.scheme != other.scheme || one.port == other.port)
}

impl<'a> RepositoryUrl<'a> {
    /// The error does not quote `text`, which may have a password.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let malformed = || {
            format!(
                "the URL must begin with https://, ssh://, http://, git:// or USER@HOST:, and have at most {MAX_BYTES} bytes"
            )
        };
        let (scheme, authority, path) = match text.split_once("://") {
            _ if text.len() > MAX_BYTES => return Err(malformed()),
            Some((scheme, rest)) => {
                rest.split_once('/').map_or((scheme, rest, ""), |(authority, path)| (scheme, authority, path))
            }
            None => {
                let (authority, path) =
                    text.split_once(':').filter(|(authority, _)| authority.contains('@')).ok_or_else(malformed)?;
                ("ssh", authority, path)
            }
        };
        let (scheme, usual_port) = SCHEMES.into_iter().find(|(known, _)| *known == scheme).ok_or_else(malformed)?;
        let address = match authority.rsplit_once('@') {
            Some((user, address)) if scheme == "ssh" && is_plain_name(user) => address,
            Some(_) => {
                return Err("a URL must not have credentials: put them into a variable, for -credentials".to_owned());
            }
            None => authority,
        };
        let (host, port) = host_and_port(address, usual_port).ok_or("the URL has no valid host and port")?;
        if host.parse().is_ok_and(is_link_local) {
            return Err("the host of a repository must not be link-local".to_owned());
        }
        let is_odd = |segment: &str| [".", ".."].contains(&segment) || segment.starts_with('-');
        if !is_plain_path(path) || path.split('/').any(is_odd) {
            return Err(format!(
                "the path of the URL takes digits, `{PATH_SIGNS}`, letters (escaped unless they are ASCII) and `%20`, and no `..`"
            ));
        }
        // For its own transports, git decodes the whole URL, and takes brackets anywhere in it for those of the host.
        let has_brackets = ["[", "]", "%5b", "%5d"].iter().any(|bracket| path.to_ascii_lowercase().contains(bracket));
        if has_brackets && !matches!(scheme, "https" | "http") {
            return Err("only the path of a URL for HTTPS or HTTP can have square brackets".to_owned());
        }
        Ok(Self { scheme, host, port, path: path.split('/').filter(|segment| !segment.is_empty()).collect() })
    }

    /// Whether it has the scheme, host and port of `prefix`, and its path begins with the whole segments of that path.
    fn is_below(&self, prefix: &RepositoryUrl<'_>) -> bool {
        (self.scheme, self.port) == (prefix.scheme, prefix.port)
            && self.host.eq_ignore_ascii_case(prefix.host)
            && self.path.starts_with(&prefix.path)
    }
}

/// Whether a server finds the same segments in the path as this module, however often it decodes the escapes.
fn is_plain_path(path: &str) -> bool {
    let mut bytes = path.bytes();
    while let Some(byte) = bytes.next() {
        let is_plain = if byte == b'%' {
            let digits = [bytes.next(), bytes.next()].map(|digit| char::from(digit?).to_digit(16));
            let [Some(high), Some(low)] = digits else { return false };
            // ASCII other than these could hide a `..`, a `/` or an option. C0 and C1 begin overlong forms of ASCII.
            matches!(high * 16 + low, 0x20 | 0x28 | 0x29 | 0x5b | 0x5d | 0x80..=0xbf | 0xc2..=0xf4)
        } else {
            byte.is_ascii_alphanumeric() || PATH_SIGNS.as_bytes().contains(&byte)
        };
        if !is_plain {
            return false;
        }
    }
    true
}

/// `url` without the user that Azure DevOps and Bitbucket put into their URLs for HTTPS. Others put a token there, which
/// must not be stored. A URL with a password stays as it is, and is refused.
pub(super) fn without_http_user(url: &str) -> String {
    let Some((scheme @ ("https" | "http"), rest)) = url.split_once("://") else { return url.to_owned() };
    match rest.split_once('@') {
        Some((user, rest)) if is_plain_name(user) => format!("{scheme}://{rest}"),
        Some(_) | None => url.to_owned(),
    }
}

fn is_plain_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
}

fn host_and_port(address: &str, usual_port: u16) -> Option<(&str, u16)> {
    let (host, rest) = match address.strip_prefix('[') {
        Some(inside) => inside.split_once(']').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?,
        None => Some(address.split_at(address.find(':').unwrap_or(address.len())))
            .filter(|(host, _)| is_plain_name(host))?,
    };
    let port = if rest.is_empty() { usual_port } else { rest.strip_prefix(':')?.parse().ok()? };
    Some((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_urls_of_other_machines_are_accepted() {
        for url in [
            "https://a.example/x/y.git",
            "ssh://git@a:2222/x",
            "git@a.example:x/y.git",
            "git://[::1]:9/x",
            "http://a/My%20App",
            "https://dev.azure.com/shop/B%C3%BCro%20(alt)/_git/deploy",
            "https://dev.azure.com/shop/%5BOld%5D%20Shop/_git/[deploy]",
        ] {
            assert!(RepositoryUrl::parse(url).is_ok(), "{url}");
        }
        for url in [
            "/srv/repository",
            "file:///srv/repository",
            "ext::sh -c id",
            "https://user:hunter@a/x",
            "https://hunter@a/x",
            "ssh://-oProxyCommand=id/x",
            "git@a:-x",
            "https://a/x?token=hunter",
            "https://a/x/../y",
            "https://a/x/%2e%2e/y",
            "ssh://git@a/x@[b]/y",
            "ssh://git@a/x@%5Bb%5D/y",
            "git://a/x@%5bb%5d/y",
            "https://a/x%2Fy",
            "https://a/%252e",
            "https://a/%c0%ae",
            "https://a/x%0a",
            "https://a/x%2",
            "https://a\\@b/x",
            "http://169.254.169.254/x",
            "http://[::ffff:169.254.169.254]/x",
            "http://[fd00:ec2::254]/x",
        ] {
            assert!(!RepositoryUrl::parse(url).unwrap_err().contains("hunter"), "{url}");
        }
    }

    #[test]
    fn a_repository_has_several_spellings() {
        let is_same = |other| is_same_repository("https://git.example.com/shop/deploy.git", other);
        assert!(is_same("git@Git.example.com:shop/deploy") && is_same("https://git.example.com/shop/deploy.git/"));
        assert!(!is_same("https://git.example.com/shop/deploy-2") && !is_same("https://example.com/shop/deploy"));
        assert!(!is_same("https://git.example.com:8443/shop/deploy.git"));
    }

    #[test]
    fn a_prefix_covers_whole_segments_of_one_server() {
        let prefix = RepositoryUrl::parse("https://git.example.com/shop/").unwrap();
        let is_below = |url| RepositoryUrl::parse(url).unwrap().is_below(&prefix);
        assert!(is_below("https://GIT.example.com:443/shop/deploy.git"));
        for url in
            ["https://git.example.com/shop-2/a", "https://git.example.com.evil/shop/a", "http://git.example.com/shop/a"]
        {
            assert!(!is_below(url), "{url}");
        }
    }
}
