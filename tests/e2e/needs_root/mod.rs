//! Tests that mount file systems or create networks.

mod csi;
mod drivers;
mod full_disk;
mod growth;
mod host_volumes;
mod mesh;
mod mesh_page;
mod networks;
mod outages;
mod private;
mod released;
mod released_fleet;
mod released_mesh;
mod released_servers;
mod rows;
mod site;
