//! Generates the messages of CSI. All calls share one client in `grpc.rs`, which compiles faster than one for each.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let builder = tonic_prost_build::configure().build_client(false).build_server(false).btree_map(".");
    Ok(builder.compile_fds(protox::compile(["csi.proto"], ["proto"])?)?)
}
