//! Maps blocks to the model and back, with one table for each block.
//!
//! A [`block!`] has a row for each field of a struct, in the order in which the keys are written. Both directions come
//! from that row, and the compiler refuses a table that lacks a field. `table` has the kinds of rows, `field` the
//! types of values. Only the defaults of Nomad's own parser are set here; admission fills in the rest.

mod body;
mod field;
mod table;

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
use field::{Block, Field};
pub(crate) use job::{read_job, write_job};
use table::{ByHand, Label, Labelled, Or, Required, block};
