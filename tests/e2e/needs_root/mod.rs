//! Tests that mount file systems or create networks.

mod drivers;
mod full_disk;
mod networks;
mod outages;
mod released;
mod site;
