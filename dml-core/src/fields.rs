//! Exhaustive counterparts of non-exhaustive structs.

/// Declares a `#[non_exhaustive]` struct together with a hidden, exhaustive one that has the same fields, and converts between them.
///
/// Another crate cannot build or destructure the struct without `..`, so its lists of fields would still compile after one
/// is added. Code that must handle every field uses the second struct instead.
#[doc(hidden)]
#[macro_export]
macro_rules! with_exhaustive_fields {
    (
        $fields:ident;
        $(#[$attribute:meta])*
        pub struct $name:ident { $($(#[$field_attribute:meta])* pub $field:ident: $type:ty,)* }
    ) => {
        $(#[$attribute])*
        pub struct $name { $($(#[$field_attribute])* pub $field: $type,)* }

        #[doc(hidden)]
        pub struct $fields { $(pub $field: $type,)* }

        impl $name {
            #[doc(hidden)]
            pub fn into_fields(self) -> $fields {
                $fields { $($field: self.$field,)* }
            }

            #[doc(hidden)]
            pub fn from_fields(fields: $fields) -> Self {
                Self { $($field: fields.$field,)* }
            }
        }
    };
}
