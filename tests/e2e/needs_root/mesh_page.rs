//! The page of the mesh in a real browser, with real calls.

use super::site::Site;
use crate::ui::browse;

#[test]
fn the_page_shows_calls_and_allows_or_denies_them() {
    let mut site = Site::start();
    site.add_client("");
    browse("mesh", &site.cluster, &site.cluster.servers[0], &[]);
}
