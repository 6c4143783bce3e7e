//! Proves once that a large type is `Send` and `Sync`.
//!
//! The compiler proves these traits by visiting every type that a value contains. It does so again for each method of an
//! `#[async_trait]`, whose lifetime bounds defeat its cache, and that was most of the time that the server took to compile.

use proc_macro::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Field};

/// Implements `Send` and `Sync` explicitly, so that proofs end at this type. It changes nothing at run time.
///
/// ```
/// #[derive(orch_thread_safe::ThreadSafe)]
/// struct Counter(std::sync::Arc<u64>);
/// ```
///
/// It does not compile unless the type has both traits anyway:
///
/// ```compile_fail,E0277
/// #[derive(orch_thread_safe::ThreadSafe)]
/// struct Counter(std::rc::Rc<u64>);
/// ```
///
/// ```compile_fail,E0277
/// #[derive(orch_thread_safe::ThreadSafe)]
/// enum Counter {
///     Unused,
///     Counting { count: std::cell::Cell<u64> },
/// }
/// ```
#[proc_macro_derive(ThreadSafe)]
pub fn derive_thread_safe(input: TokenStream) -> TokenStream {
    let DeriveInput { ident, generics, data, .. } = syn::parse_macro_input!(input as DeriveInput);
    let fields: Vec<&Field> = match &data {
        Data::Struct(data) => data.fields.iter().collect(),
        Data::Enum(data) => data.variants.iter().flat_map(|variant| &variant.fields).collect(),
        Data::Union(data) => data.fields.named.iter().collect(),
    };
    if !generics.params.is_empty() {
        return syn::Error::new_spanned(generics, "ThreadSafe needs a type without parameters")
            .into_compile_error()
            .into();
    }
    let types = fields.iter().map(|field| &field.ty);
    quote! {
        // SAFETY: the assertions below are the condition under which the compiler implements both traits itself.
        unsafe impl ::core::marker::Send for #ident {}
        unsafe impl ::core::marker::Sync for #ident {}

        const _: () = {
            const fn assert_thread_safe<T: ::core::marker::Send + ::core::marker::Sync>() {}
            #(assert_thread_safe::<#types>();)*
        };
    }
    .into()
}
