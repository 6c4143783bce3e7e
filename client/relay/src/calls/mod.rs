//! The caller's side of the mesh.
//!
//! A [`caller`] resolves [`names`], and connects to a [`target`]: an address of the mesh, or an upstream. The target's
//! [`route`] has the instances that the caller sees and may call. A [`call`] chooses one of them for a [`tcp`] connection, an
//! [`http`] request or a [`udp`] flow.

mod call;
pub(crate) mod caller;
pub(crate) mod check;
mod dialer;
mod external;
mod followed;
mod heads;
pub(crate) mod http;
pub(crate) mod icmp;
pub(crate) mod ingress;
mod names;
mod recent;
mod route;
pub(crate) mod target;
pub(crate) mod tcp;
#[cfg(test)]
mod tests;
pub(crate) mod udp;
mod view;
