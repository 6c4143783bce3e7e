//! HTTP as Nomad's API speaks it: connections, queries, bodies, compression, and headers. It knows no route.

pub(crate) mod body;
pub(crate) mod connection;
pub(crate) mod cross_site;
pub(crate) mod declared_params;
pub(crate) mod gzip;
pub(crate) mod hop;
pub(crate) mod ids;
pub(crate) mod lenient;
pub(crate) mod params;
pub(crate) mod unread_body;
