//! Macros for code that crosses the boundaries between the crates of `dml-net`.

mod compile_once;

use proc_macro::TokenStream;
use quote::quote;
use syn::{ExprStruct, ItemImpl, ItemStruct, parse_macro_input};

/// Implements `Literal` for a struct with named fields.
#[proc_macro_derive(Literal)]
pub fn derive_literal(input: TokenStream) -> TokenStream {
    let ItemStruct { ident, generics, fields, .. } = parse_macro_input!(input);
    let names: Vec<_> = fields.iter().map(|field| &field.ident).collect();
    let types = fields.iter().map(|field| &field.ty);
    let (parameters, arguments, _) = generics.split_for_impl();
    TokenStream::from(quote! {
        const _: () = {
            #[doc(hidden)]
            pub struct Fields #generics { #(pub #names: #types,)* }

            impl #parameters ::dml_net_protocol::Literal for #ident #arguments {
                type Fields = Fields #arguments;

                fn from_fields(fields: Self::Fields) -> Self {
                    Self { #(#names: fields.#names,)* }
                }
            }
        };
    })
}

/// Evaluates a struct literal of another crate's non-exhaustive type.
///
/// Without `..base`, the type must implement `Literal`. With it, the base is moved as a whole, after the other fields
/// are evaluated.
#[proc_macro]
pub fn literal(input: TokenStream) -> TokenStream {
    let ExprStruct { path, fields, rest, .. } = parse_macro_input!(input);
    let Some(base) = rest else {
        return TokenStream::from(quote!({
            type Fields<T> = <T as ::dml_net_protocol::Literal>::Fields;
            <#path as ::dml_net_protocol::Literal>::from_fields(Fields::<#path> { #fields })
        }));
    };
    let names = fields.iter().map(|field| &field.member);
    let values = fields.iter().map(|field| &field.expr);
    TokenStream::from(quote!({
        let (fields, mut value): (_, #path) = ((#(#values,)*), #base);
        (#(value.#names,)*) = fields;
        value
    }))
}

/// Compiles the public async methods of an `impl` block in their own crate, at the cost of one allocation per call.
///
/// Otherwise each crate that awaits a method compiles it again, with all the parsers that it instantiates. The signatures
/// stay the same, and generic methods are left alone.
#[proc_macro_attribute]
pub fn compile_once(_: TokenStream, input: TokenStream) -> TokenStream {
    let mut block: ItemImpl = parse_macro_input!(input);
    for item in std::mem::take(&mut block.items) {
        match compile_once::expand(&item) {
            Some(items) => block.items.extend(items),
            None => block.items.push(item),
        }
    }
    TokenStream::from(quote!(#block))
}
