//! The commands of git that find a commit and check it out.

use std::fs;
use std::io::{BufRead as _, BufReader, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_model::gitops::{RepositoryUrl, is_link_local};

use super::protocol::{GitOperation, GitRequest, Login, Proxy, Remote};
use crate::child::git::{isolated_command, isolated_config, last_lines, quoted, write_private};
use crate::protocol::OUT;

/// Of the fetched objects, and of the files that they unpack to.
pub(super) const MAX_BYTES: u64 = 256 << 20;
const MAX_FILES: usize = 100_000;
/// Outside the checkout, so that no file of the commit can read it.
const GIT_DIRECTORY: &str = "--git-dir=repository";

pub(super) fn is_commit_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the ID of the commit. The working directory is `scratch`.
pub(super) fn run(scratch: &Path, request: &GitRequest) -> Result<String, String> {
    let Remote { url, login, proxy } = &request.remote;
    let git = Git { home: scratch.join("home"), url, login, proxy: proxy.as_ref() };
    git.configure()?;
    let result = match request.operation {
        GitOperation::LookUp => git.find(&request.reference).map(|(_, commit)| commit),
        GitOperation::CheckOut => git.check_out(&request.reference),
    };
    // The checkout stays for a while, and the credentials need not.
    fs::remove_dir_all(&git.home).map_err(|error| format!("cannot remove the credentials: {error}"))?;
    result
}

struct Git<'a> {
    home: PathBuf,
    url: &'a str,
    login: &'a Login,
    proxy: Option<&'a Proxy>,
}

/// The password, and the form in which a request has it.
fn secrets_of(login: &Login) -> Option<[String; 2]> {
    // A token that was read from a file ends with a line feed.
    let password = Some(login.password.trim_end_matches(['\r', '\n'])).filter(|password| !password.is_empty())?;
    Some([password.to_owned(), STANDARD.encode(format!("{}:{password}", login.username.trim_end()))])
}

impl Git<'_> {
    /// Credentials go into files, because other users can read command lines.
    fn configure(&self) -> Result<(), String> {
        let login = self.login;
        let url = RepositoryUrl::parse(self.url)?;
        let proxy = if matches!(url.scheme, "http" | "https") { self.proxy } else { None };
        let addresses: Vec<SocketAddr> = match (url.host, url.port).to_socket_addrs() {
            Ok(addresses) => addresses.collect(),
            // In many networks only the proxy knows outside names.
            Err(_) if proxy.is_some() => Vec::new(),
            Err(error) => return Err(format!("cannot resolve {}: {error}", url.host)),
        };
        if addresses.iter().any(|address| is_link_local(address.ip())) {
            return Err(format!("{} has a link-local address", url.host));
        }
        // With one pack, the limit on the size of a file bounds the whole fetch.
        let mut config = isolated_config() + "[fetch]\n\tunpackLimit = 1\n[http]\n\tfollowRedirects = false\n";
        if let Some(proxy) = proxy {
            config += &format!("\tproxy = {}\n\tproxyAuthMethod = basic\n", quoted(&proxy.url));
        }
        if !url.host.contains(':') && !addresses.is_empty() {
            // So that curl does not ask DNS again, which could answer otherwise.
            let without_port = |address: &SocketAddr| address.to_string().rsplit_once(':').map(|(ip, _)| ip.to_owned());
            let checked: Vec<String> = addresses.iter().filter_map(without_port).collect();
            config += &format!(
                "\tcurloptResolve = {}\n",
                quoted(&format!("{}:{}:{}", url.host, url.port, checked.join(",")))
            );
        }
        if let Some([_, pair]) = secrets_of(login) {
            config += &format!("\textraHeader = Authorization: Basic {pair}\n");
        }
        if !login.ca_cert.is_empty() {
            config += &format!("\tsslCAInfo = {}\n", quoted(&self.home.join("ca_cert").to_string_lossy()));
        }
        let files = [
            (".gitconfig", &config),
            ("ca_cert", &login.ca_cert),
            ("key", &login.ssh_key),
            ("known_hosts", &login.known_hosts),
        ];
        for (name, text) in files.into_iter().filter(|(_, text)| !text.is_empty()) {
            // ssh refuses a key with carriage returns, or without a last line feed.
            write_private(&format!("home/{name}"), &(text.replace("\r\n", "\n") + "\n"))
                .map_err(|failure| failure.reason)?;
        }
        Ok(())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let home = self.home.display();
        let key = if self.home.join("key").exists() { format!("'{home}/key'") } else { "/dev/null".to_owned() };
        let ssh = format!(
            "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=yes -o 'UserKnownHostsFile=\"{home}/known_hosts\"' \
             -o IdentitiesOnly=yes -i {key}"
        );
        let mut command = isolated_command(&self.home, &ssh);
        if let Some(proxy) = self.proxy {
            command.env("no_proxy", proxy.exceptions.join(","));
        }
        // Otherwise a repository above the scratch directory would give its configuration.
        command.env("GIT_CEILING_DIRECTORIES", self.home.ancestors().nth(2).unwrap_or(&self.home)).args(arguments);
        command
    }

    fn output(&self, arguments: &[&str]) -> Result<String, String> {
        let output = self.command(arguments).output().map_err(|error| match error.kind() {
            ErrorKind::NotFound => "git is not installed on the leading server".to_owned(),
            _ => format!("cannot start git: {error}"),
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(explain(&String::from_utf8_lossy(&output.stderr), &output.status.to_string(), self.login))
    }

    /// The whole name of a reference, and its commit.
    fn find(&self, reference: &str) -> Result<(String, String), String> {
        if is_commit_id(reference) {
            return Ok((reference.to_owned(), reference.to_owned()));
        }
        let listed = self.output(&["ls-remote", "--", self.url, reference, &format!("{reference}^{{}}")])?;
        choose(&listed, reference).ok_or_else(|| match reference {
            "HEAD" => {
                "the URL is no repository, or an empty one, or one without a default branch: name a branch with -ref"
                    .to_owned()
            }
            _ => format!("the repository has no branch or tag {reference:?}; a commit needs its whole ID"),
        })
    }

    /// Returns the ID, the author and the subject of the commit, each in a line.
    fn check_out(&self, reference: &str) -> Result<String, String> {
        let (name, commit) = self.find(reference)?;
        let format = if commit.len() == 64 { "--object-format=sha256" } else { "--object-format=sha1" };
        self.output(&["init", "--quiet", "--bare", "--template=", format, "repository"])?;
        self.output(&[
            GIT_DIRECTORY,
            "fetch",
            "--quiet",
            "--depth=1",
            "--no-tags",
            "--no-recurse-submodules",
            "--",
            self.url,
            &name,
        ])?;
        // The branch may have moved meanwhile.
        let commit = self.output(&[GIT_DIRECTORY, "rev-parse", "--verify", "FETCH_HEAD^{commit}"])?.trim().to_owned();
        self.check_size(&commit)?;
        self.output(&[GIT_DIRECTORY, &format!("--work-tree={OUT}"), "read-tree", "--reset", "-u", &commit])?;
        let format = "--format=%H%n%<(200,trunc)%an%n%<(200,trunc)%s";
        self.output(&[GIT_DIRECTORY, "log", "-1", "--no-show-signature", format, &commit])
    }

    /// A few small objects can stand for any number of large files.
    fn check_size(&self, commit: &str) -> Result<(), String> {
        let mut command = self.command(&[GIT_DIRECTORY, "ls-tree", "-r", "-t", "--long", commit]);
        let mut listing = command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("cannot start git: {error}"))?;
        let lines =
            listing.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines().map_while(Result::ok));
        let mut bytes: u64 = 0;
        for (position, line) in lines.enumerate() {
            bytes =
                bytes.saturating_add(line.split_whitespace().nth(3).and_then(|size| size.parse().ok()).unwrap_or(0));
            if position >= MAX_FILES || bytes > MAX_BYTES {
                return Err(too_large());
            }
        }
        listing
            .wait()
            .ok()
            .filter(|status| status.success())
            .map(drop)
            .ok_or_else(|| "git cannot list the commit".to_owned())
    }
}

fn too_large() -> String {
    format!("a commit can have {} MiB in {MAX_FILES} files and folders", MAX_BYTES >> 20)
}

/// The reference that `name` means in the output of `ls-remote`, which also lists all that merely end with it.
fn choose(listed: &str, name: &str) -> Option<(String, String)> {
    let commit_of = |whole: &str| listed.lines().find_map(|line| line.strip_suffix(whole)?.strip_suffix('\t'));
    // A branch first: whoever may push a tag must not be able to take the place of a protected branch.
    let is_whole = name == "HEAD" || name.starts_with("refs/");
    let prefixes = if is_whole { &[""][..] } else { &["refs/heads/", "refs/tags/", "refs/"] };
    prefixes.iter().find_map(|prefix| {
        let whole = format!("{prefix}{name}");
        let commit =
            commit_of(&format!("{whole}^{{}}")).or_else(|| commit_of(&whole)).filter(|commit| is_commit_id(commit))?;
        Some((whole, commit.to_owned()))
    })
}

/// git's message, with the remedy where git cannot know it.
fn explain(stderr: &str, status: &str, login: &Login) -> String {
    const REMEDIES: [(&str, &str); 8] = [
        (
            "could not read Username",
            "the repository wants a login: -credentials names a variable with `username` and `password`",
        ),
        ("Host key verification failed", "the item `known_hosts` of the credentials must have the server's key"),
        (
            "Permission denied (",
            "the item `ssh_key` of the credentials must be a key of the repository, without a passphrase",
        ),
        ("certificate", "for a CA of your own, put its certificate into the item `ca_cert` of the credentials"),
        (
            "returned error: 30",
            "redirects are not followed: use the final URL, which often ends with .git; some hosts also redirect a wrong or missing login",
        ),
        ("dumb http", "the server must speak git's own protocol"),
        ("invalid index-pack output", "the commit may have more than 256 MiB"),
        ("unadvertised object", "this server gives only the commits of branches and tags: name a tag"),
    ];
    let secrets = secrets_of(login);
    if secrets.is_some() && stderr.contains("could not read Username") {
        return "the repository refuses the `username` and `password` of the credentials".to_owned();
    }
    if stderr.contains("died of signal 25") || stderr.contains("File too large") {
        return too_large();
    }
    // These three lines follow each failure of ssh, and would displace its cause.
    let is_filler = |line: &&str| {
        ["fatal: Could not read from remote", "Please make sure you have", "and the repository exists"]
            .iter()
            .any(|filler| line.starts_with(filler))
    };
    let lines = stderr.lines().filter(|line| !is_filler(line)).collect::<Vec<_>>().join("\n");
    // A server may quote the request, and whoever may read jobs sees the message.
    let lines = secrets.iter().flatten().rev().fold(lines, |lines, secret| lines.replace(secret, "<hidden>"));
    let message = last_lines(&lines, status);
    match REMEDIES.iter().find(|(symptom, _)| stderr.contains(symptom)) {
        Some((_, remedy)) => format!("git: {message} ({remedy})"),
        None => format!("git: {message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_the_server_does_not_give_the_password_away() {
        let login = Login { username: "ci".into(), password: "hunter\n".into(), ..Login::default() };
        let message = explain("remote: bad login hunter, from Basic Y2k6aHVudGVy", "exit status: 128", &login);
        assert_eq!(message, "git: remote: bad login <hidden>, from Basic <hidden>");
    }

    #[test]
    fn a_name_means_its_branch_before_its_tag_and_never_a_longer_name() {
        let id = |digit: &str| digit.repeat(40);
        let names = [
            "refs/heads/old/main",
            "refs/tags/main",
            "refs/heads/main",
            "refs/tags/v1",
            "refs/tags/v1^{}",
            "refs/pull/7/head",
        ];
        let listed: String =
            names.iter().enumerate().map(|(number, name)| format!("{}\t{name}\n", id(&number.to_string()))).collect();
        let commit = |name| choose(&listed, name).map(|(_, commit)| commit);
        assert_eq!(
            ["main", "v1", "refs/tags/main", "pull/7/head"].map(commit),
            ["2", "4", "1", "5"].map(|digit| Some(id(digit)))
        );
        assert_eq!(["HEAD", "head"].map(commit), [None, None]);
    }
}
