//! The attribute for implementations of gRPC services. It does what `#[tonic::async_trait]` does, and compiles sooner.
//!
//! `async_trait` gives each method a `where` clause with lifetimes. Under such a clause the compiler does not reuse its
//! proofs that a type is `Send` (rust-lang/rust#87012), so it walks the manager's whole state again for every RPC. Here the
//! method with that clause only calls a second one, which has no clause and contains the body.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote};
use syn::{Error, FnArg, ImplItem, ImplItemFn, ItemImpl, ReturnType, parse_macro_input};

/// Put it on `impl SomeService for Api`, whose methods are `async fn name(&self, request: Request<…>) -> Result<…>`.
#[proc_macro_attribute]
pub fn service(_: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(&parse_macro_input!(item as ItemImpl)).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(block: &ItemImpl) -> Result<TokenStream, Error> {
    let is_generic = !block.generics.params.is_empty();
    let Some((service, _)) = block.trait_.as_ref().filter(|_| !is_generic) else {
        return Err(Error::new_spanned(
            block.impl_token,
            "expected `impl Service for Type`, without generics",
        ));
    };
    let mut declarations = Vec::new();
    let mut bodies = Vec::new();
    let mut items = Vec::new();
    for item in &block.items {
        if let ImplItem::Fn(method) = item {
            let handler = Handler::of(method)?;
            declarations.push(handler.declaration);
            bodies.push(handler.body);
            items.push(handler.entry);
        } else {
            items.push(quote!(#item));
        }
    }
    let attributes = &block.attrs;
    let api = &block.self_ty;
    // The bodies are in a subtrait, so that they can name the service's associated types.
    Ok(quote! {
        const _: () = {
            trait Bodies: #service { #(#declarations)* }
            #(#attributes)* impl Bodies for #api { #(#bodies)* }
            #(#attributes)* impl #service for #api { #(#items)* }
        };
    })
}

/// What one method becomes.
struct Handler {
    /// The signature of the method of `Bodies`.
    declaration: TokenStream,
    /// That method.
    body: TokenStream,
    /// The service's method, which calls it.
    entry: TokenStream,
}

impl Handler {
    fn of(method: &ImplItemFn) -> Result<Self, Error> {
        let signature = &method.sig;
        let inputs: Vec<&FnArg> = signature.inputs.iter().collect();
        let ([FnArg::Receiver(receiver), FnArg::Typed(input)], ReturnType::Type(_, output), Some(_)) =
            (inputs.as_slice(), &signature.output, signature.asyncness)
        else {
            return Err(Error::new_spanned(signature, "expected `async fn name(&self, request: …) -> …`"));
        };
        let name = &signature.ident;
        let body_name = format_ident!("body_of_{name}");
        let attributes = &method.attrs;
        let statements = &method.block.stmts;
        let pattern = &input.pat;
        let request_type = &input.ty;
        let request = Ident::new("request", Span::mixed_site());
        let future = |lifetime: TokenStream| quote!(::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>);
        let body_future = future(quote!('_));
        let entry_future = future(quote!('future));
        Ok(Self {
            declaration: quote! {
                #[allow(clippy::type_complexity)]
                fn #body_name(&self, #request: #request_type) -> #body_future;
            },
            // As in an `async fn`, the future owns the request even if the pattern is `_`. The unreachable `return` tells
            // the compiler the block's type before it meets a `?`.
            body: quote! {
                #(#attributes)*
                fn #body_name(#receiver, #request: #request_type) -> #body_future {
                    ::std::boxed::Box::pin(async move {
                        if let Some(never) = None::<#output> {
                            return never;
                        }
                        let #request = #request;
                        let #pattern = #request;
                        #(#statements)*
                    })
                }
            },
            entry: quote! {
                fn #name<'api, 'future>(&'api self, #request: #request_type) -> #entry_future
                where
                    'api: 'future,
                    Self: 'future,
                {
                    Bodies::#body_name(self, #request)
                }
            },
        })
    }
}
