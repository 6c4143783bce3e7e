//! Repositories behind HTTPS with a password, and behind SSH with a key.

use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};

use super::*;

/// Serves `git http-backend` over TLS for the user `deploy` with the password `a b`, prints its port, and ends with its input.
const HTTPS_SERVER: &str = include_str!("https_server.py");

fn shell(directory: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

/// Stores each set of items in turn. `sync` must fail with the cause, and succeed after the last.
fn assert_needs(cluster: &Cluster, url: &str, attempts: &[(&str, &str)]) {
    let cli = cluster.cli();
    cli.ok(["gitops", "apply", "-credentials", "git/shop", "shop", url]);
    let mut cause = "does not exist";
    for (item, next_cause) in attempts {
        assert_sync_fails(&cli, cause);
        cli.ok(["var", "put", "-merge", "git/shop", &item.replace('@', &format!("@{}/", cluster.dir().display()))]);
        cause = next_cause;
    }
    sync(&cli);
}

#[test]
fn https_needs_a_known_ca_and_the_right_password() {
    let (cluster, repository) = server();
    repository.commit(&[("a.nomad", &template("a", "1"))]);
    let request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem";
    shell(cluster.dir(), &format!("{request} -subj /CN=git -addext subjectAltName=IP:127.0.0.1"));
    let mut command = Command::new("python3");
    command.args(["-c", HTTPS_SERVER]).arg(repository.path.parent().unwrap()).current_dir(cluster.dir());
    let mut https = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let port = BufReader::new(https.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let attempts = [
        ("username=deploy", "ca_cert"),
        ("ca_cert=@cert.pem", "login"),
        ("password=wrong", "refuses"),
        ("password=a b", ""),
    ];
    assert_needs(&cluster, &format!("https://127.0.0.1:{port}/deploy"), &attempts);
    https.wait().unwrap();
}

mod needs_root {
    use super::*;

    #[test]
    fn ssh_needs_a_known_host_and_the_right_key() {
        let (cluster, repository) = server();
        repository.commit(&[("a.nomad", &template("a", "1"))]);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        shell(
            cluster.dir(),
            "mkdir -p /run/sshd; for key in host user other; do ssh-keygen -q -t ed25519 -N '' -f $key; done",
        );
        shell(cluster.dir(), &format!("echo \"[127.0.0.1]:{port} $(cat host.pub)\" > known_hosts"));
        let options = format!(
            "-i -f /dev/null -h {0}/host -o StrictModes=no -o AuthorizedKeysFile={0}/user.pub",
            cluster.dir().display()
        );
        std::thread::spawn(move || {
            for connection in listener.incoming().map_while(Result::ok) {
                let mut sshd = Command::new("/usr/sbin/sshd");
                sshd.args(options.split(' '))
                    .stdin(OwnedFd::from(connection.try_clone().unwrap()))
                    .stdout(OwnedFd::from(connection));
                sshd.status().unwrap();
            }
        });
        let attempts =
            [("ssh_key=@other", "known_hosts"), ("known_hosts=@known_hosts", "ssh_key"), ("ssh_key=@user", "")];
        assert_needs(&cluster, &format!("ssh://root@127.0.0.1:{port}{}", repository.path.display()), &attempts);
    }
}
