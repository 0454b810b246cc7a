//! Replaces the crate of this name, whose licence (LGPL-3.0) does not suit a static binary under
//! Apache-2.0. `serde_avro_fast` uses its one macro for the methods that a `Serializer` rejects.

/// Implements `serialize_KIND` for each kind, with the error `err`.
#[macro_export]
macro_rules! serializer_unsupported {
    (err = ($error:expr); $($kind:ident)*) => {
        $($crate::serializer_unsupported!(@kind $kind, $error);)*
    };
    (@method $name:ident $(<$value:ident>)? ($($parameter:ty),*) -> $result:ty, $error:expr) => {
        fn $name $(<$value: ?Sized + ::serde::Serialize>)? (self, $(_: $parameter),*) -> ::core::result::Result<$result, Self::Error> {
            ::core::result::Result::Err($error)
        }
    };
    (@compound $name:ident ($($parameter:ty),*) -> $state:ident, $error:expr) => {
        type $state = ::serde::ser::Impossible<Self::Ok, Self::Error>;
        $crate::serializer_unsupported!(@method $name($($parameter),*) -> Self::$state, $error);
    };
    (@kind bool, $e:expr) => { $crate::serializer_unsupported!(@method serialize_bool(bool) -> Self::Ok, $e); };
    (@kind i8, $e:expr) => { $crate::serializer_unsupported!(@method serialize_i8(i8) -> Self::Ok, $e); };
    (@kind i16, $e:expr) => { $crate::serializer_unsupported!(@method serialize_i16(i16) -> Self::Ok, $e); };
    (@kind i32, $e:expr) => { $crate::serializer_unsupported!(@method serialize_i32(i32) -> Self::Ok, $e); };
    (@kind i64, $e:expr) => { $crate::serializer_unsupported!(@method serialize_i64(i64) -> Self::Ok, $e); };
    (@kind i128, $e:expr) => { $crate::serializer_unsupported!(@method serialize_i128(i128) -> Self::Ok, $e); };
    (@kind u8, $e:expr) => { $crate::serializer_unsupported!(@method serialize_u8(u8) -> Self::Ok, $e); };
    (@kind u16, $e:expr) => { $crate::serializer_unsupported!(@method serialize_u16(u16) -> Self::Ok, $e); };
    (@kind u32, $e:expr) => { $crate::serializer_unsupported!(@method serialize_u32(u32) -> Self::Ok, $e); };
    (@kind u64, $e:expr) => { $crate::serializer_unsupported!(@method serialize_u64(u64) -> Self::Ok, $e); };
    (@kind u128, $e:expr) => { $crate::serializer_unsupported!(@method serialize_u128(u128) -> Self::Ok, $e); };
    (@kind f32, $e:expr) => { $crate::serializer_unsupported!(@method serialize_f32(f32) -> Self::Ok, $e); };
    (@kind f64, $e:expr) => { $crate::serializer_unsupported!(@method serialize_f64(f64) -> Self::Ok, $e); };
    (@kind char, $e:expr) => { $crate::serializer_unsupported!(@method serialize_char(char) -> Self::Ok, $e); };
    (@kind str, $e:expr) => { $crate::serializer_unsupported!(@method serialize_str(&str) -> Self::Ok, $e); };
    (@kind bytes, $e:expr) => { $crate::serializer_unsupported!(@method serialize_bytes(&[u8]) -> Self::Ok, $e); };
    (@kind none, $e:expr) => { $crate::serializer_unsupported!(@method serialize_none() -> Self::Ok, $e); };
    (@kind some, $e:expr) => { $crate::serializer_unsupported!(@method serialize_some<T>(&T) -> Self::Ok, $e); };
    (@kind unit, $e:expr) => { $crate::serializer_unsupported!(@method serialize_unit() -> Self::Ok, $e); };
    (@kind unit_struct, $e:expr) => { $crate::serializer_unsupported!(@method serialize_unit_struct(&'static str) -> Self::Ok, $e); };
    (@kind unit_variant, $e:expr) => { $crate::serializer_unsupported!(@method serialize_unit_variant(&'static str, u32, &'static str) -> Self::Ok, $e); };
    (@kind newtype_struct, $e:expr) => { $crate::serializer_unsupported!(@method serialize_newtype_struct<T>(&'static str, &T) -> Self::Ok, $e); };
    (@kind newtype_variant, $e:expr) => { $crate::serializer_unsupported!(@method serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> Self::Ok, $e); };
    (@kind seq, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_seq(Option<usize>) -> SerializeSeq, $e); };
    (@kind tuple, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_tuple(usize) -> SerializeTuple, $e); };
    (@kind tuple_struct, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_tuple_struct(&'static str, usize) -> SerializeTupleStruct, $e); };
    (@kind tuple_variant, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_tuple_variant(&'static str, u32, &'static str, usize) -> SerializeTupleVariant, $e); };
    (@kind map, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_map(Option<usize>) -> SerializeMap, $e); };
    (@kind struct, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_struct(&'static str, usize) -> SerializeStruct, $e); };
    (@kind struct_variant, $e:expr) => { $crate::serializer_unsupported!(@compound serialize_struct_variant(&'static str, u32, &'static str, usize) -> SerializeStructVariant, $e); };
}
