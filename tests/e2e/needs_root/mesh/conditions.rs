//! What a node knows of faults of its own in the mesh.

use super::jobs::Job;
use super::two_nodes;
use crate::needs_root::site::wait_for_output;

const FIREWALL: &str = "nft 'add table inet wall
    add chain inet wall input { type filter hook input priority 0; policy drop; }
    add rule inet wall input ct state established,related accept
    add rule inet wall input iifname lo accept
    add rule inet wall input tcp dport { 22, 4646 } accept'";

#[test]
fn a_closed_port_and_an_overlap_are_named_until_they_are_mended() {
    let site = two_nodes("");
    let job = Job::pair("api");
    job.run(&site);
    site.machines[0].shell(FIREWALL).unwrap();
    site.machines[1].shell("ip route add 10.114.0.0/20 via 10.77.0.1").unwrap();

    let remedy = "nft insert rule inet wall input tcp dport 4650 accept";
    let causes = [remedy, "Its network 10.114.0.0/20 overlaps the mesh's range 10.112.0.0/12"];
    site.cluster.cli().wait_shown(&["job", "why", "api"], &causes);
    let output = job.submit(&site);
    assert!(causes.iter().all(|cause| output.contains(cause)), "{output}");

    site.machines[0].shell(remedy).unwrap();
    site.machines[1].shell("ip route delete 10.114.0.0/20").unwrap();
    wait_for_output("false", || Ok(job.submit(&site).contains("node \"c").to_string()));
}
