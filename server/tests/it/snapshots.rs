//! Transfer of snapshots to a new server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use orch_model::testing;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use crate::cluster::{Member, config, leader_of, own_address, register_job, servers_with, stale, wait_for};

/// Bytes after which the proxy breaks a connection.
const BREAK_AFTER: u64 = 2 << 20;

/// Number of connections that the proxy breaks.
const BREAKS: usize = 2;

/// Forwards connections to `to`, and breaks the first ones with much traffic.
async fn proxy(listener: TcpListener, to: SocketAddr, broken: Arc<AtomicUsize>) {
    while let Ok((inbound, _)) = listener.accept().await {
        let broken = Arc::clone(&broken);
        tokio::spawn(async move {
            let outbound = TcpStream::connect(to).await?;
            let (mut from, mut back) = inbound.into_split();
            let (mut answers, mut there) = outbound.into_split();
            let answering = tokio::spawn(async move { tokio::io::copy(&mut answers, &mut back).await });
            let carried = AtomicU64::new(0);
            let mut buffer = vec![0; 64 << 10];
            loop {
                let read = from.read(&mut buffer).await?;
                let carried = carried.fetch_add(read as u64, Ordering::Relaxed);
                let breaks = carried > BREAK_AFTER && broken.load(Ordering::Relaxed) < BREAKS;
                if read == 0 || breaks {
                    broken.fetch_add(usize::from(breaks), Ordering::Relaxed);
                    answering.abort();
                    return Ok::<_, std::io::Error>(());
                }
                there.write_all(&buffer[..read]).await?;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_transfer_survives_broken_connections() {
    let members = servers_with(1, |config| config.raft.trailing_bytes = 0).await;
    leader_of(&members).await;
    // The log is purged up to the second newest snapshot.
    let mut number_of_jobs = 4 * members[0].config.raft.snapshot_threshold;
    for number in 0..number_of_jobs {
        let mut job = testing::job(&format!("job-{number}"), 0);
        if number < 100 {
            // 80 KiB that compress to no less than half.
            let blob = (0..2560).map(|_| Uuid::new_v4().simple().to_string()).collect();
            job.meta.insert("blob".into(), blob);
        }
        register_job(&members[0].plane(), job).await.unwrap();
    }
    // Keep writing: the server skips a snapshot that is due while the previous one is still running.
    let deadline = Instant::now() + Duration::from_secs(120);
    while members[0].plane().stats()["raft"]["log_bytes"].parse::<u64>().unwrap() >= 5 << 20 {
        assert!(Instant::now() < deadline, "the beginning of the log is not purged");
        register_job(&members[0].plane(), testing::job(&format!("job-{number_of_jobs}"), 0)).await.unwrap();
        number_of_jobs += 1;
        // At full speed, the entries between two snapshots can exceed the size by themselves.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let bind = own_address();
    let advertise = own_address();
    let broken = Arc::new(AtomicUsize::new(0));
    tokio::spawn(proxy(TcpListener::bind(advertise).await.unwrap(), bind, Arc::clone(&broken)));
    let dir = Arc::new(TempDir::new().unwrap());
    let mut config = config("new", bind, dir.path(), 0, &[members[0].config.rpc_bind]);
    config.rpc_advertise = advertise.to_string();
    let joiner = Member::start(config, dir).await;
    wait_for("the new server has the state", || {
        let plane = joiner.plane();
        async move { stale(&plane).await.jobs().count() as u64 == number_of_jobs }
    })
    .await;
    assert_eq!(broken.load(Ordering::Relaxed), BREAKS, "the snapshot was sent through the proxy");
}
