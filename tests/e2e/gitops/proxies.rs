//! A repository that the servers reach only through a proxy.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::mpsc;

use super::*;

/// Refuses each request, and passes on its head.
fn proxy() -> (u16, mpsc::Receiver<String>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, heads) = mpsc::channel();
    std::thread::spawn(move || -> io::Result<()> {
        loop {
            let (mut connection, _) = listener.accept()?;
            let lines = BufReader::new(&connection).lines().map_while(Result::ok);
            drop(sender.send(lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")));
            connection.write_all(b"HTTP/1.1 418 Teapot\r\nContent-Length: 0\r\n\r\n")?;
        }
    });
    (port, heads)
}

#[test]
fn sources_use_the_proxy_except_for_the_listed_hosts() {
    let (port, heads) = proxy();
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.configure(&format!(
        "server {{\n gitops_proxy = \"http://ci:hunter@127.0.0.1:{port}\"\n gitops_no_proxy = [\"localhost\"]\n}}"
    ));
    agent.start();
    let cli = agent.cli();

    // Only the proxy would know the name.
    cli.ok(["gitops", "apply", "shop", "https://git.invalid/shop"]);
    assert_sync_fails(&cli, "418");
    let head = heads.recv().unwrap();
    assert!(head.starts_with("CONNECT git.invalid:443") && head.contains("Basic Y2k6aHVudGVy"), "{head}");

    // The same server, as the repository itself: a request to a proxy would have the whole URL.
    cli.ok(["gitops", "apply", "shop", &format!("http://localhost:{port}/shop")]);
    assert_sync_fails(&cli, "418");
    let head = heads.try_iter().find(|head| !head.starts_with("CONNECT")).unwrap();
    assert!(head.starts_with("GET /shop/") && !head.contains("Proxy-Authorization"), "{head}");
}
