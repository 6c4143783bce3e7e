//! Networks and ports.

use orch_hcl::BodyWriter;
use orch_model::job::{CniConfig, DnsConfig, NetworkResource, Port};

use super::{Block, Body, ByHand, Field, Label, block};

block!(
    NetworkResource {
        mode: "mode",
        hostname: "hostname",
        subdomain: "subdomain",
        internal: "internal",
        device: "device",
        cidr: "cidr",
        ip: "ip",
        mbits: "mbits",
        reserved_ports: ByHand(write_ports),
        dns: "dns",
        cni: "cni"
    },
    // Read and written with `reserved_ports`.
    no_key = [dynamic_ports],
    then = read_ports
);

fn read_ports(network: &mut NetworkResource, body: &mut Body<'_, '_>) {
    let mut ports = Vec::new();
    for kind in ["port", "reserved_ports"] {
        ports.extend(body.labelled(kind, "label").into_iter().map(Port::read_block));
    }
    (network.reserved_ports, network.dynamic_ports) = ports.into_iter().partition(|port| port.value > 0);
}

fn write_ports(network: &NetworkResource, out: &mut BodyWriter) {
    network.reserved_ports.write("port", out);
    network.dynamic_ports.write("port", out);
}

block!(Port {
    label: Label,
    value: "static",
    to: "to",
    host_network: "host_network",
    ignore_collision: "ignore_collision",
    protocol: "protocol"
});

block!(DnsConfig { servers: "servers", searches: "searches", options: "options" });

block!(CniConfig { args: "args" });
