//! The expansion of `compile_once`.

use quote::{ToTokens, format_ident};
use syn::{
    FnArg, GenericArgument, Ident, ImplItem, ImplItemFn, Pat, PathArguments, ReturnType, Type, Visibility,
    parse_quote,
};

/// Splits a method into its public signature, a function that boxes its future, and its body. Returns `None` for a
/// method that stays as it is.
pub(crate) fn expand(item: &ImplItem) -> Option<[ImplItem; 3]> {
    let ImplItem::Fn(ImplItemFn { attrs, vis: Visibility::Public(_), sig, block, .. }) = item else {
        return None;
    };
    let output: Type = match &sig.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => Type::clone(output),
    };
    let mut named_output = output.clone();
    name_lifetimes(&mut named_output)?;
    let is_borrowed = named_output.to_token_stream().to_string().contains("'call");
    let is_conditional = attrs.iter().any(|attribute| attribute.path().is_ident("cfg"));
    if sig.asyncness.is_none() || !sig.generics.params.is_empty() || is_borrowed || is_conditional {
        return None;
    }

    let mut public = sig.clone();
    let mut names = Vec::new();
    let mut types = Vec::new();
    for input in &mut public.inputs {
        let (name, mut r#type) = match input {
            FnArg::Receiver(receiver) => {
                receiver.mutability = receiver.mutability.filter(|_| receiver.reference.is_some());
                (Ident::from(receiver.self_token), receiver.ty.clone())
            }
            FnArg::Typed(argument) => {
                let Pat::Ident(binding) = &mut *argument.pat else { return None };
                binding.mutability = None;
                (binding.ident.clone(), argument.ty.clone())
            }
        };
        name_lifetimes(&mut r#type)?;
        names.push(name);
        types.push(r#type);
    }

    let boxed = format_ident!("{}_boxed", sig.ident);
    let unboxed = format_ident!("{}_unboxed", sig.ident);
    let body = syn::Signature { ident: unboxed.clone(), ..sig.clone() };
    // The marker implies `Self: 'call`. A `where` clause would give each type its own cache of trait proofs, and the
    // compiler would prove again for each that all nested futures are `Send`.
    Some([
        parse_quote!(#(#attrs)* pub #public { Self::#boxed(#(#names,)* ::std::marker::PhantomData).await }),
        parse_quote! {
            #[inline(never)]
            #[allow(clippy::needless_arbitrary_self_type, clippy::too_many_arguments, clippy::type_complexity)]
            fn #boxed<'call>(
                #(#names: #types,)*
                _: ::std::marker::PhantomData<&'call Self>,
            ) -> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + 'call>> {
                Box::pin(Self::#unboxed(#(#names),*))
            }
        },
        parse_quote!(#body #block),
    ])
}

/// Names the elided lifetimes in a type `'call`. Returns `None` for a type that may be generic or invariant in them.
#[expect(clippy::wildcard_enum_match_arm, reason = "any other syntax is left alone")]
fn name_lifetimes(r#type: &mut Type) -> Option<()> {
    match r#type {
        Type::Reference(reference) => {
            reference.lifetime.get_or_insert_with(|| parse_quote!('call));
            name_lifetimes(&mut reference.elem)
        }
        Type::Slice(slice) => name_lifetimes(&mut slice.elem),
        Type::Tuple(tuple) => tuple.elems.iter_mut().try_for_each(name_lifetimes),
        Type::Path(path) => {
            let PathArguments::AngleBracketed(list) = &mut path.path.segments.last_mut()?.arguments else {
                return Some(());
            };
            list.args.iter_mut().try_for_each(|argument| match argument {
                GenericArgument::Type(inner) => name_lifetimes(inner),
                GenericArgument::Lifetime(lifetime) if lifetime.ident == "static" => Some(()),
                _ => None,
            })
        }
        _ => None,
    }
}
