//! Proves once that a struct is `Send` and `Sync`.
//!
//! The compiler does not cache that proof for a type that contains a lifetime at any depth, as
//! every `dyn Trait` and `&'static str` does. It repeats the proof, through all fields, for each
//! future that refers to the type and must be `Send`. An explicit implementation ends the search.

use proc_macro::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Error, parse_macro_input};

/// Implements `Send` and `Sync` for a struct that futures often refer to.
///
/// ```
/// #[derive(thread_safe::ThreadSafe)]
/// struct Component {
///     name: &'static str,
///     parent: Option<std::sync::Arc<Component>>,
/// }
/// ```
///
/// The compiler still checks every field, so the derive grants nothing that the struct would lack:
///
/// ```compile_fail,E0277
/// #[derive(thread_safe::ThreadSafe)]
/// struct NotSync(std::cell::Cell<u8>);
/// ```
///
/// ```compile_fail,E0277
/// #[derive(thread_safe::ThreadSafe)]
/// struct NotSend(std::sync::MutexGuard<'static, u8>);
/// ```
#[proc_macro_derive(ThreadSafe)]
pub fn derive_thread_safe(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    let name = &input.ident;
    let fields = match &input.data {
        Data::Struct(data) if input.generics.params.is_empty() => &data.fields,
        Data::Struct(_) | Data::Enum(_) | Data::Union(_) => {
            let error = Error::new_spanned(name, "ThreadSafe needs a struct without parameters");
            return error.to_compile_error().into();
        }
    };
    let members = fields.members();
    // The implementations are sound because the assertion demands exactly what the compiler would:
    // that every field is `Send` and `Sync`.
    quote! {
        #[automatically_derived]
        unsafe impl ::core::marker::Send for #name {}
        #[automatically_derived]
        unsafe impl ::core::marker::Sync for #name {}
        const _: fn(&#name) = |value| {
            fn assert_thread_safe<T: ::core::marker::Send + ::core::marker::Sync>(_: &T) {}
            #(assert_thread_safe(&value.#members);)*
        };
    }
    .into()
}
