//! Services outside of any allocation: the node's catalogue, its registrations in Consul, and the ingress's secrets.

pub(crate) mod catalogue;
pub(crate) mod consul;
pub(crate) mod ingress_secrets;
