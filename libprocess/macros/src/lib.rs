//! `#[derive(Message)]`: implements libprocess's `Message` trait.

use proc_macro::TokenStream;
use quote::{ToTokens, quote};
use syn::meta::ParseNestedMeta;
use syn::{DeriveInput, LitStr, Path, Type, parse_macro_input, parse_quote};

/// Implements `libprocess::Message` for a type that is `Serialize` and `Deserialize`.
///
/// | `#[message(…)]` | meaning | default |
/// | --- | --- | --- |
/// | `name = "shop.Order"` | The wire name. Set it if the type may be moved or renamed while older nodes run, or if each program defines the type itself. | the type's path, such as `shop::orders::Order` |
/// | `reply = Type` | Also implements `Ask`, with this reply. | |
/// | `codec = path` | A module with the functions `encode` and `decode`, such as `libprocess::codec::bincode`. | `libprocess::codec` |
/// | `crate = path` | The path of libprocess, if another crate re-exports it. Not needed after `use other::libprocess;`. | `libprocess` |
#[proc_macro_derive(Message, attributes(message))]
pub fn derive_message(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    expand(&input).unwrap_or_else(|error| error.to_compile_error().into())
}

#[derive(Default)]
struct Attributes {
    name: Option<LitStr>,
    reply: Option<Type>,
    codec: Option<Path>,
    library: Option<Path>,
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
            _ => return Err(meta.error("expected `name`, `reply`, `codec` or `crate`")),
        }
        Ok(())
    }
}

fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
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
    let codec = attributes.codec.unwrap_or_else(|| parse_quote!(#library::codec));
    let name = match attributes.name {
        Some(name) => quote!(#name),
        None => quote!(::std::concat!(::std::module_path!(), "::", ::std::stringify!(#ident))),
    };
    let ask = attributes.reply.map(|reply| quote!(impl #library::Ask for #ident { type Reply = #reply; }));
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
    Ok(expanded.into())
}
