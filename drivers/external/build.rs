//! Generates the messages of plugins. All calls share one client in `connection.rs`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let builder = tonic_prost_build::configure().build_client(false).build_server(false).btree_map(".");
    Ok(builder.compile_fds(protox::compile(["driver.proto"], ["proto"])?)?)
}
