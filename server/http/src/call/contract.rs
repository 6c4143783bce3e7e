//! The part of a route's declaration that a [`Call`](crate::call::Call) holds the handler to.

use std::any::type_name;

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::access::Access;
use crate::protocol::declared_params::Param;

/// The permission that a route requires, and its inputs and response.
///
/// In debug builds, a handler panics if it uses a parameter or a type that is not declared here.
#[derive(Debug)]
pub(crate) struct Contract {
    /// The path. It may have one parameter in braces; one that ends in `*` may contain slashes.
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    pub(crate) params: Vec<Param>,
    pub(crate) body: Option<Shape>,
    pub(crate) answer: Option<Shape>,
}

/// A type of a request's or response's JSON.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) type_name: &'static str,
    pub(crate) schema: fn(&mut SchemaGenerator) -> Schema,
}

impl Shape {
    pub(crate) fn new<T: JsonSchema>() -> Self {
        Self { type_name: type_name::<T>(), schema: SchemaGenerator::subschema_for::<T> }
    }
}
