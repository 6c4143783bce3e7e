//! Maps blocks to the model, with one function per block.
//!
//! Each function takes a [`Body`], reads every attribute and block that it supports, and calls [`Body::finish`], which
//! reports the others. Only the defaults of Nomad's own parser are set here; admission fills in the rest.

mod body;

mod group;
mod job;
mod task;

mod access;
mod network;
mod placement;
mod policies;
mod resources;
mod task_files;
mod volume;

mod connect;
mod dependency;
mod gateway;
mod service;

use body::Body;
pub(crate) use job::job;
