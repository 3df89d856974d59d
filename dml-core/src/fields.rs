//! Exhaustive twins of non-exhaustive structs.

/// Declares a `#[non_exhaustive]` struct together with a hidden twin that has the same fields, and converts between them.
///
/// Another crate cannot build or destructure the struct without `..`, so its lists of fields would still compile after one
/// is added. Code that must handle every field uses the twin instead.
#[doc(hidden)]
#[macro_export]
macro_rules! with_twin {
    (
        $twin:ident;
        $(#[$attribute:meta])*
        pub struct $name:ident { $($(#[$field_attribute:meta])* pub $field:ident: $type:ty,)* }
    ) => {
        $(#[$attribute])*
        pub struct $name { $($(#[$field_attribute])* pub $field: $type,)* }

        #[doc(hidden)]
        pub struct $twin { $(pub $field: $type,)* }

        impl $name {
            #[doc(hidden)]
            pub fn into_fields(self) -> $twin {
                $twin { $($field: self.$field,)* }
            }

            #[doc(hidden)]
            pub fn from_fields(fields: $twin) -> Self {
                Self { $($field: fields.$field,)* }
            }
        }
    };
}
