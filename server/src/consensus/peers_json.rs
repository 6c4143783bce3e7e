//! Recovery from a lost quorum: the surviving servers, listed in `peers.json`, become the membership.
//!
//! Each survivor appends the new membership to its own log, so no entry is lost, and the server with the longest log
//! wins the election. The log id of that entry is the successor of the last one. So it is equal on two servers only if
//! their logs are equal up to there, and it preserves the order between logs of different length.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::{Entry, Membership};
use orch_model::RaftId;
use serde::Deserialize;
use tracing::warn;

use super::log_store::LogStore;
use super::state_machine::StateMachine;
use super::types::{Member, RaftMembership, TypeConfig};
use crate::data_dir::identity::parse_raft_id;

const FILE: &str = "peers.json";

/// Name of the file after recovery.
const APPLIED_FILE: &str = "peers.json.applied";

/// Why `peers.json` was not applied. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeersFileError {
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is invalid: {reason}; correct it, or remove it to start with the old members", path.display())]
    Invalid { path: PathBuf, reason: String },
}

/// A surviving server.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PeerEntry {
    /// Raft id.
    id: String,
    /// RPC address.
    address: String,
    #[serde(default)]
    non_voter: bool,
}

/// Applies `peers.json` in `dir`, and returns whether it existed. Blocks.
pub(super) fn recover(dir: &Path, own: RaftId, log: &LogStore, machine: &StateMachine) -> Result<bool, PeersFileError> {
    let path = dir.join(FILE);
    let failed = |action, source| PeersFileError::Io { action, path: path.clone(), source };
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(source) => return Err(failed("read", source)),
    };
    let newest = log.newest_membership().map_err(|source| failed("read the log beside", source))?;
    let known = newest.as_ref().map_or_else(|| machine.membership(), |(_, membership)| membership.clone());
    let members = parse(&text, own, &known).map_err(|reason| PeersFileError::Invalid { path: path.clone(), reason })?;
    let in_log = log.last_log_id().map_err(|source| failed("read the log beside", source))?;
    let last = in_log.max(machine.last_applied());
    let Some(last) = last else {
        return Err(PeersFileError::Invalid { path, reason: "this server has never belonged to a cluster".into() });
    };
    if in_log < Some(last) {
        // A crash between installing a snapshot and purging the log: the next entry must follow the snapshot.
        log.purge_now(last).map_err(|source| failed("purge the log beside", source))?;
    }
    // After a crash between appending and renaming, the entry already exists.
    if newest.is_none_or(|(id, membership)| id != last || membership != members) {
        append(log, last, members.clone()).map_err(|source| failed("append to the log beside", source))?;
    }
    fs::rename(&path, dir.join(APPLIED_FILE)).map_err(|source| failed("rename", source))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|source| failed("sync the directory of", source))?;
    let names: Vec<_> = members.nodes().map(|(_, member)| member.to_string()).collect();
    warn!(members = ?names, "applied peers.json as the new membership: unlisted servers must not start again with their data");
    Ok(true)
}

fn append(log: &LogStore, last: LogIdOf<TypeConfig>, members: RaftMembership) -> io::Result<()> {
    let mut leader = last.leader_id;
    leader.node_id =
        leader.node_id.checked_add(1).ok_or_else(|| io::Error::other("the last log id has no successor"))?;
    let vote = VoteOf::<TypeConfig>::new(leader.term, leader.node_id);
    let entry: EntryOf<TypeConfig> = Entry {
        log_id: LogIdOf::<TypeConfig>::new(leader, last.index + 1),
        payload: EntryPayload::Membership(members),
    };
    debug_assert!(entry.log_id() > last);
    log.append_now(vote, &entry)
}

/// Parses `peers.json`. Everything except addresses and voting rights is taken from the `known` membership.
fn parse(text: &str, own: RaftId, known: &RaftMembership) -> Result<RaftMembership, String> {
    let peers: Vec<PeerEntry> = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|error| format!("expected a list of {{\"id\", \"address\", \"non_voter\"}}: {error}"))?;
    let mut nodes = BTreeMap::new();
    let mut voters = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for PeerEntry { id, address, non_voter } in peers {
        let number = parse_raft_id(&id).ok_or_else(|| format!("{id:?} is not a server ID of 16 hexadecimal digits"))?.0;
        let Some(member) = known.get_node(&number) else {
            let all: Vec<_> = known.nodes().map(|(id, member)| format!("{} ({member})", RaftId(*id))).collect();
            return Err(format!("server {id} is unknown; the members are {}", all.join(", ")));
        };
        let has_port =
            address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !has_port {
            return Err(format!("the address {address:?} of server {id} is not host:port"));
        }
        if !addresses.insert(address.clone()) {
            return Err(format!("two servers have the address {address}"));
        }
        if nodes.insert(number, Member { rpc_addr: address, ..member.clone() }).is_some() {
            return Err(format!("server {id} is listed twice"));
        }
        if !non_voter {
            voters.insert(number);
        }
    }
    if !nodes.contains_key(&own.0) {
        return Err(format!("this server, {own}, is not listed"));
    }
    if voters.is_empty() {
        return Err("it lists no voter".into());
    }
    Membership::new(vec![voters], nodes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_membership() -> RaftMembership {
        let member =
            |id: u64| Member { name: format!("s{id}"), rpc_addr: format!("10.0.0.{id}:4647"), ..Member::default() };
        let nodes: BTreeMap<_, _> = (1..=3).map(|id| (id, member(id))).collect();
        Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap()
    }

    fn refusal(text: &str) -> String {
        parse(text, RaftId(1), &stored_membership()).unwrap_err()
    }

    #[test]
    fn the_listed_servers_become_the_membership() {
        let text = r#"[{"id": "0000000000000001", "address": "10.0.0.9:4647", "non_voter": false},
                       {"id": "0000000000000003", "address": "10.0.0.3:4647", "non_voter": true}]"#;
        let members = parse(text, RaftId(1), &stored_membership()).unwrap();
        assert_eq!(parse(&format!("\u{feff}{text}"), RaftId(1), &stored_membership()).as_ref(), Ok(&members));
        assert_eq!(members.voter_ids().collect::<Vec<_>>(), [1]);
        let nodes: Vec<_> = members.nodes().map(|(_, member)| member.to_string()).collect();
        assert_eq!(nodes, ["s1 at 10.0.0.9:4647", "s3 at 10.0.0.3:4647"]);
    }

    #[test]
    fn an_invalid_file_is_refused_with_a_reason() {
        let peer = |id: u64, address: &str| format!(r#"{{"id": "{id:016x}", "address": "{address}"}}"#);
        let one = peer(1, "10.0.0.1:4647");
        let two = peer(2, "10.0.0.2:4647");
        for (text, reason) in [
            ("[]".to_owned(), "this server, 0000000000000001, is not listed"),
            (r#"["10.0.0.1:4647"]"#.to_owned(), "expected a list of"),
            (format!("[{two}]"), "is not listed"),
            (format!("[{one}, {one}]"), "two servers have the address"),
            (format!("[{one}, {}]", peer(1, "10.0.0.4:4647")), "is listed twice"),
            (
                format!("[{one}, {}]", peer(7, "10.0.0.7:4647")),
                "server 0000000000000007 is unknown; the members are 0000000000000001 (s1",
            ),
            (format!("[{}]", peer(1, "10.0.0.1")), "is not host:port"),
            (r#"[{"id": "1", "address": "10.0.0.1:4647"}]"#.to_owned(), "is not a server ID"),
            (r#"[{"id": "0000000000000001", "address": "a:1", "non_voter": true}]"#.to_owned(), "it lists no voter"),
        ] {
            let found = refusal(&text);
            assert!(found.contains(reason), "{text}: {found}");
        }
    }
}
