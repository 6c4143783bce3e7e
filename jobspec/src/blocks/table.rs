//! The table of a block, and the kinds of its rows.

use orch_hcl::BodyWriter;

use super::body::Body;
use super::field::{Block, Field};

/// Implements [`Block`] for a struct, from a [`Row`] for each field. The plainest row is the name of a key.
///
/// - `no_key` lists the fields that have no row. They begin with the default of the struct.
/// - `then` is called with the struct and the body after the rows are read, for rules that concern several keys.
macro_rules! block {
    (
        $type:ident { $($field:ident: $row:expr),* $(,)? }
        $(, no_key = [$($keyless:ident),+ $(,)?])?
        $(, then = $then:expr)? $(,)?
    ) => {
        impl $crate::blocks::field::Block for $type {
            fn read_keys(body: &mut $crate::blocks::body::Body<'_, '_>) -> Self {
                $(let Self { $($keyless,)+ .. } = Self::default();)?
                let block = Self {
                    $($field: $crate::blocks::table::Row::<Self, _>::read_row(&$row, body),)*
                    $($($keyless,)+)?
                };
                $(
                    let mut block = block;
                    $then(&mut block, body);
                )?
                block
            }

            fn write_keys(&self, out: &mut orch_hcl::BodyWriter) {
                $($crate::blocks::table::Row::write_row(&$row, self, &self.$field, out);)*
            }
        }
    };
}
pub(super) use block;

/// How a field of the type `T` in the struct `B` is read and written.
pub(super) trait Row<B, T> {
    fn read_row(&self, body: &mut Body<'_, '_>) -> T;

    fn write_row(&self, block: &B, field: &T, out: &mut BodyWriter);
}

/// A key whose default is that of its type.
impl<B, T: Field + Default + PartialEq> Row<B, T> for &'static str {
    fn read_row(&self, body: &mut Body<'_, '_>) -> T {
        T::read(body, self).unwrap_or_default()
    }

    fn write_row(&self, _: &B, field: &T, out: &mut BodyWriter) {
        field.write_unless(&T::default(), self, out);
    }
}

/// A key and its default.
pub(super) struct Or<D>(pub(super) &'static str, pub(super) D);

impl<B, T: Field + PartialEq, D: Into<T> + Copy> Row<B, T> for Or<D> {
    fn read_row(&self, body: &mut Body<'_, '_>) -> T {
        T::read(body, self.0).unwrap_or_else(|| self.1.into())
    }

    fn write_row(&self, _: &B, field: &T, out: &mut BodyWriter) {
        field.write_unless(&self.1.into(), self.0, out);
    }
}

/// An attribute that must be given.
pub(super) struct Required(pub(super) &'static str);

impl<B, T: Field + Default> Row<B, T> for Required {
    fn read_row(&self, body: &mut Body<'_, '_>) -> T {
        body.require(self.0);
        T::read(body, self.0).unwrap_or_default()
    }

    fn write_row(&self, _: &B, field: &T, out: &mut BodyWriter) {
        field.write(self.0, out);
    }
}

/// Any number of blocks with one label each: their type, and the meaning of the label for messages.
pub(super) struct Labelled(pub(super) &'static str, pub(super) &'static str);

impl<B, T: Block> Row<B, Vec<T>> for Labelled {
    fn read_row(&self, body: &mut Body<'_, '_>) -> Vec<T> {
        body.labelled(self.0, self.1).into_iter().map(T::read_block).collect()
    }

    fn write_row(&self, _: &B, field: &Vec<T>, out: &mut BodyWriter) {
        field.write(self.0, out);
    }
}

/// The label of the block itself.
pub(super) struct Label;

impl<B> Row<B, String> for Label {
    fn read_row(&self, body: &mut Body<'_, '_>) -> String {
        body.label().to_owned()
    }

    fn write_row(&self, _: &B, field: &String, out: &mut BodyWriter) {
        out.label(field);
    }
}

/// A field that the table's `then` reads, and that this function writes.
pub(super) struct ByHand<B>(pub(super) fn(&B, &mut BodyWriter));

impl<B, T: Default> Row<B, T> for ByHand<B> {
    fn read_row(&self, _: &mut Body<'_, '_>) -> T {
        T::default()
    }

    fn write_row(&self, block: &B, _: &T, out: &mut BodyWriter) {
        self.0(block, out);
    }
}
