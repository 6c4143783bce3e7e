//! gRPC services for clients and other servers. The one for openraft is in the module `consensus`.

pub mod clients_service;
pub mod incoming;
pub mod peers_service;
pub mod regions_service;
mod serving;

pub use serving::serve;
