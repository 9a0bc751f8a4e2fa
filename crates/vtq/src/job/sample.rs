//! Makes up a value of a type, so that its methods can be asked before there is a payload.

use std::cell::Cell;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, VariantAccess,
    Visitor,
};

/// Texts for the types that are parsed from strings: numbers, UUIDs, times, URLs and addresses.
const TEXTS: [&str; 7] = [
    "1",
    "00000000-0000-4000-8000-000000000000",
    "2000-01-01T00:00:00Z",
    "2000-01-01T00:00:00",
    "2000-01-01",
    "https://example.com",
    "127.0.0.1",
];

/// Ends the recursion of a type that contains itself.
const MAX_DEPTH: usize = 32;
const MAX_STRINGS: usize = 256;

/// Returns any value of a type, or `None` if it accepts none of those that are tried.
pub(super) fn of<T: DeserializeOwned>() -> Option<T> {
    let mut choices = [0; MAX_STRINGS];
    loop {
        let string_ct = Cell::new(0_usize);
        if let Ok(value) = T::deserialize(Source { choices: &choices, string_ct: &string_ct, depth: 0 }) {
            return Some(value);
        }
        // The last string is the likely cause.
        let choice =
            choices.get_mut(string_ct.get().checked_sub(1)?).filter(|choice| **choice + 1 < TEXTS.len())?;
        *choice += 1;
    }
}

/// A deserializer that has the simplest value of whatever it is asked for.
#[derive(Clone, Copy)]
struct Source<'a> {
    /// The position in `TEXTS` for each string, in the order in which the type asks for them.
    choices: &'a [usize],
    string_ct: &'a Cell<usize>,
    depth: usize,
}

impl Source<'_> {
    fn member(self) -> Result<Self, Error> {
        let member = Self { depth: self.depth + 1, ..self };
        if member.depth < MAX_DEPTH {
            Ok(member)
        } else {
            Err(Error::custom("the type is nested too deeply"))
        }
    }
}

impl IntoDeserializer<'_> for Source<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Implements methods of `Deserializer` that have the same body.
macro_rules! answer {
    ($($method:ident)+ => |$source:pat_param, $visitor:ident| $body:expr) => {
        $(fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value, Error> {
            let $source = self;
            $body
        })+
    };
}

impl<'de> Deserializer<'de> for Source<'_> {
    type Error = Error;

    answer!(deserialize_any deserialize_ignored_any deserialize_identifier deserialize_unit => |_, visitor| visitor.visit_unit());
    answer!(deserialize_option => |_, visitor| visitor.visit_none());
    answer!(deserialize_bool => |_, visitor| visitor.visit_bool(false));
    answer!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 => |_, visitor| visitor.visit_i64(1));
    answer!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 => |_, visitor| visitor.visit_u64(1));
    answer!(deserialize_f32 deserialize_f64 => |_, visitor| visitor.visit_f64(1.0));
    answer!(deserialize_bytes deserialize_byte_buf => |_, visitor| visitor.visit_bytes(&[]));
    answer!(deserialize_seq => |source, visitor| source.deserialize_tuple(0, visitor));
    answer!(deserialize_map => |_, visitor| visitor.visit_map(MapDeserializer::new(std::iter::empty::<((), ())>())));
    answer!(deserialize_char deserialize_str deserialize_string => |source, visitor| {
        let number = source.string_ct.replace(source.string_ct.get() + 1);
        visitor.visit_str(TEXTS[source.choices.get(number).copied().unwrap_or(0)])
    });

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self.member()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(std::iter::repeat_n(self.member()?, length)))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = variants.first().ok_or_else(|| Error::custom("the enum has no variant"))?;
        visitor.visit_enum(Variant { name, content: self.member()? })
    }
}

struct Variant<'a> {
    name: &'a str,
    content: Source<'a>,
}

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = Error;
    type Variant = Source<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Source<'a>), Error> {
        Ok((seed.deserialize(self.name.into_deserializer())?, self.content))
    }
}

impl<'de> VariantAccess<'de> for Source<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}
