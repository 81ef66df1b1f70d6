//! `#[handlers]`.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{FnArg, ImplItem, ImplItemFn, ItemImpl, Pat, Type, parse_quote};

const SIGNATURE: &str =
    "write a handler as `fn name(&mut self, message: Message, ctx: &mut Context<Self>)`; `ctx` is optional";

pub(crate) fn expand(mut process: ItemImpl) -> syn::Result<TokenStream> {
    if process.trait_.is_none() {
        return Err(syn::Error::new_spanned(
            &process.self_ty,
            "put `#[handlers]` on `impl Process for` this type",
        ));
    }
    let handlers = take_handlers(&mut process);
    let mut installs = Vec::new();
    let mut messages = Vec::new();
    for handler in &handlers {
        let message = message_of(handler)?;
        installs
            .push(quote_spanned!(message.span()=> libprocess::macro_support::require_message::<#message>();));
        installs.push(install(handler, message));
        messages.push(message);
    }
    add_to_initialize(&mut process, &installs)?;

    let process_type = &process.self_ty;
    let (generics, _, bounds) = process.generics.split_for_impl();
    Ok(quote! {
        #process
        impl #generics #process_type #bounds { #(#handlers)* }
        #(impl #generics libprocess::Handles<#messages> for #process_type #bounds {})*
    })
}

/// Removes the methods with `#[handler]`, and returns them without that attribute.
fn take_handlers(process: &mut ItemImpl) -> Vec<ImplItemFn> {
    let is_marker = |attribute: &syn::Attribute| attribute.path().is_ident("handler");
    let mut handlers = Vec::new();
    for item in std::mem::take(&mut process.items) {
        match item {
            ImplItem::Fn(mut method) if method.attrs.iter().any(is_marker) => {
                method.attrs.retain(|attribute| !is_marker(attribute));
                handlers.push(method);
            }
            other => process.items.push(other),
        }
    }
    handlers
}

fn message_of(handler: &ImplItemFn) -> syn::Result<&Type> {
    let inputs = Vec::from_iter(&handler.sig.inputs);
    let ([FnArg::Receiver(_), FnArg::Typed(message)] | [FnArg::Receiver(_), FnArg::Typed(message), _]) =
        inputs[..]
    else {
        return Err(syn::Error::new_spanned(&handler.sig, SIGNATURE));
    };
    if matches!(*message.ty, Type::Reference(_)) {
        let text = "a handler takes its message by value, directly after `&mut self`";
        return Err(syn::Error::new_spanned(&message.ty, text));
    }
    Ok(&message.ty)
}

/// Returns the statement that installs `handler`. Its errors point at the handler's name.
fn install(handler: &ImplItemFn, message: &Type) -> TokenStream {
    let name = &handler.sig.ident;
    // The names resolve as those that `add_to_initialize` declares.
    let span = Span::call_site().located_at(name.span());
    let ctx = quote_spanned!(span=> ctx);
    let takes_ctx = handler.sig.inputs.len() == 3;
    let call = if takes_ctx {
        quote_spanned!(span=> Self::#name(process, message, _ctx))
    } else {
        quote_spanned!(span=> Self::#name(process, message))
    };
    let parameters =
        quote_spanned!(span=> |process: &mut Self, message: #message, _ctx: &mut libprocess::Context<Self>|);
    let chooser =
        quote_spanned!(span=> libprocess::macro_support::HandlerOf::<#message>(::std::marker::PhantomData));
    if handler.sig.asyncness.is_some() {
        quote_spanned!(span=> #chooser.install_async(#ctx, async #parameters #call.await);)
    } else {
        quote_spanned!(span=> #chooser.install(#ctx, #parameters #call);)
    }
}

fn add_to_initialize(process: &mut ItemImpl, installs: &[TokenStream]) -> syn::Result<()> {
    let install_all = quote! {{
        #[allow(unused_imports)]
        use libprocess::macro_support::NoRequest as _;
        #(#installs)*
    }};
    let initialize = process.items.iter_mut().find_map(|item| match item {
        ImplItem::Fn(method) if method.sig.ident == "initialize" => Some(method),
        _ => None,
    });
    let Some(initialize) = initialize else {
        process
            .items
            .push(parse_quote!(fn initialize(&mut self, ctx: &mut libprocess::Context<Self>) #install_all));
        return Ok(());
    };
    let Some(FnArg::Typed(parameter)) = initialize.sig.inputs.iter_mut().nth(1) else {
        return Err(syn::Error::new_spanned(
            &initialize.sig,
            "write `fn initialize(&mut self, ctx: &mut Context<Self>)`",
        ));
    };
    // The parameter may have any name, or none.
    let own_pattern: Pat = std::mem::replace(&mut *parameter.pat, parse_quote!(ctx));
    let own_body = &initialize.block.stmts;
    initialize.block = parse_quote!({
        #install_all
        let #own_pattern = ctx;
        #(#own_body)*
    });
    Ok(())
}
