//! Data that an agent keeps in memory between requests. All of it can be rebuilt from the state or from the nodes.

pub(crate) mod mesh_survey;
pub(crate) mod replies;
pub(crate) mod row_texts;
pub(crate) mod signing;
pub(crate) mod survey;
pub(crate) mod usage_survey;
