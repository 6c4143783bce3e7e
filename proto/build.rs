//! Generates Rust code from the `.proto` files. `protox` compiles them, so `protoc` is not needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["orch/v1/common.proto", "orch/v1/peers.proto", "orch/v1/clients.proto", "orch/v1/regions.proto"];
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(files, ["proto"])?;
    // `Bytes` instead of `Vec`: one document is sent to many nodes without copying it.
    let shared = [
        "orch.v1.Allocs.jobs",
        "orch.v1.ServiceChange.instances",
        "orch.v1.ServiceChange.mesh_record",
        "orch.v1.ServiceChanges.held_hosts",
        "orch.v1.ServiceChanges.list",
    ];
    let builder = shared.into_iter().fold(tonic_prost_build::configure(), tonic_prost_build::Builder::bytes);
    builder.compile_fds(descriptors)?;
    Ok(())
}
