//! Finds NaN and infinity in a value. serde_json writes them as `null`, which would arrive as `None`.

use std::fmt;

use serde::ser::{self, Serialize, Serializer};

/// Returns the first float that JSON cannot represent, and the innermost field that contains it.
pub(super) fn first_other(value: &(impl Serialize + ?Sized)) -> Option<(f64, Option<&'static str>)> {
    match value.serialize(Search { field: None }) {
        Err(Stop::Found { number, field }) => Some((number, field)),
        Ok(()) | Err(Stop::Failed) => None,
    }
}

/// A serializer that writes nothing.
#[derive(Clone, Copy)]
struct Search {
    field: Option<&'static str>,
}

#[derive(Debug)]
enum Stop {
    Found {
        number: f64,
        field: Option<&'static str>,
    },
    /// The value's own `Serialize` has failed.
    Failed,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the search for NaN and infinity has stopped")
    }
}

impl std::error::Error for Stop {}

impl ser::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Failed
    }
}

/// Implements methods that ignore their arguments. `leaves` end a value, and `compounds` begin one.
macro_rules! ignore {
    (leaves: $($method:ident($($argument:ty),*)),*) => {
        $(fn $method(self $(, _: $argument)*) -> Result<(), Stop> { Ok(()) })*
    };
    (compounds: $($method:ident($($argument:ty),*)),*) => {
        $(fn $method(self $(, _: $argument)*) -> Result<Self, Stop> { Ok(self) })*
    };
}

impl Serializer for Search {
    type Ok = ();
    type Error = Stop;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    ignore! { leaves:
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]), serialize_none(),
        serialize_unit(), serialize_unit_struct(&'static str), serialize_unit_variant(&'static str, u32, &'static str)
    }

    ignore! { compounds:
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_struct(&'static str, usize), serialize_tuple_struct(&'static str, usize),
        serialize_tuple_variant(&'static str, u32, &'static str, usize),
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_f32(self, number: f32) -> Result<(), Stop> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Stop> {
        if number.is_finite() { Ok(()) } else { Err(Stop::Found { number, field: self.field }) }
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Stop> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Stop> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Stop> {
        value.serialize(self)
    }
}

/// Implements the trait of a compound, whose members are `unnamed` or `named`.
macro_rules! search_members {
    ($compound:ident $(, unnamed: $unnamed:ident)* $(, named: $named:ident)?) => {
        impl ser::$compound for Search {
            type Ok = ();
            type Error = Stop;

            $(fn $unnamed<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Stop> {
                value.serialize(*self)
            })*

            $(fn $named<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Stop> {
                value.serialize(Self { field: Some(name) })
            })?

            fn end(self) -> Result<(), Stop> {
                Ok(())
            }
        }
    };
}

search_members!(SerializeSeq, unnamed: serialize_element);
search_members!(SerializeTuple, unnamed: serialize_element);
search_members!(SerializeTupleStruct, unnamed: serialize_field);
search_members!(SerializeTupleVariant, unnamed: serialize_field);
search_members!(SerializeMap, unnamed: serialize_key, unnamed: serialize_value);
search_members!(SerializeStruct, named: serialize_field);
search_members!(SerializeStructVariant, named: serialize_field);
