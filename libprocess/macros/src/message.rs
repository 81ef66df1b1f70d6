//! `#[derive(Message)]`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::spanned::Spanned;
use syn::{DeriveInput, LitStr, Path, Type, parse_quote};

#[derive(Default)]
struct Attributes {
    name: Option<LitStr>,
    reply: Option<Type>,
    codec: Option<Path>,
    library: Option<Path>,
    is_local: bool,
}

impl Attributes {
    fn add(&mut self, meta: &ParseNestedMeta<'_>) -> syn::Result<()> {
        match meta.path.to_token_stream().to_string().as_str() {
            "name" => {
                let name: LitStr = meta.value()?.parse()?;
                // The name becomes part of a URL path in Apache's wire protocol.
                if name.value().is_empty() || !name.value().bytes().all(|byte| byte.is_ascii_graphic()) {
                    let text = "a wire name must be visible ASCII characters without spaces, and not empty";
                    return Err(syn::Error::new_spanned(&name, text));
                }
                self.name = Some(name);
            }
            "reply" => self.reply = Some(meta.value()?.parse()?),
            "codec" => self.codec = Some(meta.value()?.parse()?),
            "crate" => self.library = Some(meta.value()?.parse()?),
            "local" => self.is_local = true,
            _ => return Err(meta.error("expected `name`, `reply`, `local`, `codec` or `crate`")),
        }
        Ok(())
    }
}

pub(crate) fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    if !input.generics.params.is_empty() {
        let text = "a message has one wire name, so its type cannot be generic";
        return Err(syn::Error::new_spanned(&input.generics, text));
    }
    let mut attributes = Attributes::default();
    for attribute in input.attrs.iter().filter(|attribute| attribute.path().is_ident("message")) {
        attribute.parse_nested_meta(|meta| attributes.add(&meta))?;
    }
    let ident = &input.ident;
    // A relative path, so that it also finds an import of a re-export.
    let library = attributes.library.unwrap_or_else(|| parse_quote!(libprocess));
    let codec = match (attributes.codec, attributes.is_local) {
        (Some(codec), true) => {
            return Err(syn::Error::new_spanned(codec, "a local message is never encoded; remove `codec`"));
        }
        (Some(codec), false) => quote!(#codec),
        (None, true) => quote!(#library::codec::local),
        (None, false) => quote!(<#ident as #library::macro_support::Serializable>),
    };
    let name = match attributes.name {
        Some(name) => quote!(#name),
        None => quote!(::std::concat!(::std::module_path!(), "::", ::std::stringify!(#ident))),
    };
    let ask = attributes.reply.map(|reply| {
        let format =
            if attributes.is_local { quote!(local) } else { quote_spanned!(reply.span()=> portable) };
        quote! {
            impl #library::Ask for #ident {
                type Reply = #reply;
                fn reply_format() -> #library::ReplyFormat<#reply> {
                    #[allow(unused_imports)]
                    use #library::macro_support::NoMessage as _;
                    #library::macro_support::ReplyOf::<#reply>(::std::marker::PhantomData).#format()
                }
            }
        }
    });
    let expanded = quote! {
        impl #library::Message for #ident {
            fn name() -> &'static str {
                #name
            }
            fn encode(&self, out: &mut ::std::vec::Vec<u8>) -> ::std::result::Result<(), #library::EncodeError> {
                #codec::encode(self, out)
            }
            fn decode(body: &[u8]) -> ::std::result::Result<Self, #library::DecodeError> {
                #codec::decode(#name, body)
            }
        }
        #ask
    };
    Ok(expanded)
}
