//! The derive macro of `orch-go-json`, which documents it.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Data, DataStruct, DeriveInput, Expr, ExprLit, Fields, Ident, Lit, LitStr, Meta, Type};

/// Fields that have been read are the bits of a `u128`.
const MAX_FIELDS: usize = 128;

/// Implements `Default`, `Serialize`, `Deserialize`, `JsonSchema` and `Field`.
#[proc_macro_derive(GoJson, attributes(json))]
pub fn derive_go_json(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let input = syn::parse_macro_input!(input as DeriveInput);
    expand(&input).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// The `#[json(..)]` attributes of a field or struct.
#[derive(Default)]
struct Options {
    rename: Option<LitStr>,
    default: Option<Expr>,
    omit_empty: Option<bool>,
    never_null: bool,
}

impl Options {
    fn parse(attributes: &[Attribute]) -> syn::Result<Self> {
        let mut options = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("json")) {
            attribute.parse_nested_meta(|option| {
                if option.path.is_ident("rename") {
                    options.rename = Some(option.value()?.parse()?);
                } else if option.path.is_ident("default") {
                    options.default = Some(option.value()?.parse()?);
                } else if option.path.is_ident("omit_empty") {
                    options.omit_empty = Some(true);
                } else if option.path.is_ident("keep_empty") {
                    options.omit_empty = Some(false);
                } else if option.path.is_ident("never_null") {
                    options.never_null = true;
                } else {
                    return Err(
                        option.error("expected `rename`, `default`, `omit_empty`, `keep_empty` or `never_null`")
                    );
                }
                Ok(())
            })?;
        }
        Ok(options)
    }
}

struct JsonField<'a> {
    ident: &'a Ident,
    ty: &'a Type,
    name: String,
    description: String,
    default: TokenStream,
    omit_empty: bool,
    never_null: bool,
}

fn parse_fields(input: &DeriveInput) -> syn::Result<Vec<JsonField<'_>>> {
    let refuse = |message: &str| Err(syn::Error::new_spanned(&input.ident, message));
    let Data::Struct(DataStruct { fields: Fields::Named(fields), .. }) = &input.data else {
        return refuse("GoJson needs a struct with named fields");
    };
    let all = Options::parse(&input.attrs)?;
    if all.rename.is_some() || all.default.is_some() {
        return refuse("`rename` and `default` are options of fields");
    }
    if fields.named.len() > MAX_FIELDS {
        return refuse(&format!("GoJson supports up to {MAX_FIELDS} fields"));
    }
    let named = fields.named.iter().filter_map(|field| Some((field.ident.as_ref()?, field)));
    let parsed = named.map(|(ident, field)| {
        let Options { rename, default, omit_empty, never_null } = Options::parse(&field.attrs)?;
        let omit_empty = omit_empty.or(all.omit_empty).unwrap_or(false);
        if default.is_some() && omit_empty {
            return Err(syn::Error::new_spanned(ident, "an omitted value would be read back as the `default`"));
        }
        Ok(JsonField {
            ident,
            ty: &field.ty,
            name: rename.map_or_else(|| pascal_case(ident), |name| name.value()),
            description: description(&field.attrs),
            default: default.map_or_else(|| quote!(::core::default::Default::default()), |value| quote!(#value)),
            omit_empty,
            never_null: never_null || all.never_null,
        })
    });
    parsed.collect()
}

fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    let fields = parse_fields(input)?;
    let ident = &input.ident;
    let name = input.ident.to_string();
    let description = description(&input.attrs);
    let idents: Vec<_> = fields.iter().map(|field| field.ident).collect();
    let names: Vec<_> = fields.iter().map(|field| &field.name).collect();
    let defaults = fields.iter().map(|field| &field.default);
    let descriptions = fields.iter().map(|field| &field.description);
    let types = fields.iter().map(|field| field.ty);
    let omits_empty = fields.iter().map(|field| field.omit_empty);
    let indexes = 0..fields.len();
    let omitted = fields.iter().filter(|field| field.omit_empty).map(|field| field.ident);
    let writes = fields.iter().map(|field| match (field.omit_empty, field.never_null) {
        (true, _) => quote!(write_unless_empty),
        (false, true) => quote!(write_as_it_is),
        (false, false) => quote!(write),
    });
    let len = fields.len();
    Ok(quote! { const _: () = {
        use ::orch_go_json::derived::{self, schemars, serde};

        #[automatically_derived]
        impl ::core::default::Default for #ident {
            fn default() -> Self {
                Self { #(#idents: #defaults),* }
            }
        }

        #[automatically_derived]
        impl derived::Struct for #ident {
            const NAME: &'static str = #name;
            const FIELDS: &'static [&'static str] = &[#(#names),*];

            fn read_field<'de, A: serde::de::MapAccess<'de>>(
                &mut self,
                index: usize,
                map: &mut A,
            ) -> ::core::result::Result<(), A::Error> {
                match index {
                    #(#indexes => derived::read(map, &mut self.#idents),)*
                    _ => derived::skip(map),
                }
            }
        }

        #[automatically_derived]
        impl<'de> serde::Deserialize<'de> for #ident {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> ::core::result::Result<Self, D::Error> {
                derived::deserialize(from)
            }
        }

        #[automatically_derived]
        #[allow(clippy::question_mark, reason = "`?` is several calls for each field until it is optimised")]
        impl serde::Serialize for #ident {
            fn serialize<S: serde::Serializer>(&self, to: S) -> ::core::result::Result<S::Ok, S::Error> {
                let len = #len #(- usize::from(derived::is_empty(&self.#omitted)))*;
                let mut out = to.serialize_struct(#name, len)?;
                #(if let Err(error) = derived::#writes(&mut out, #names, &self.#idents) { return Err(error); })*
                serde::ser::SerializeStruct::end(out)
            }
        }

        #[automatically_derived]
        impl schemars::JsonSchema for #ident {
            fn schema_name() -> ::std::borrow::Cow<'static, str> {
                ::std::borrow::Cow::Borrowed(#name)
            }

            fn schema_id() -> ::std::borrow::Cow<'static, str> {
                ::std::borrow::Cow::Borrowed(concat!(module_path!(), "::", #name))
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                const FIELDS: &[derived::FieldSchema] =
                    &[#((#names, #descriptions, #omits_empty, <#types as ::orch_go_json::Field>::schema)),*];
                derived::struct_schema(generator, #description, FIELDS)
            }
        }

        ::orch_go_json::plain_fields!(#ident);
    }; })
}

fn pascal_case(ident: &Ident) -> String {
    let mut name = String::new();
    for word in ident.to_string().trim_start_matches("r#").split('_') {
        let mut letters = word.chars();
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        name.extend(letters);
    }
    name
}

/// The text of the doc comments.
fn description(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(doc) if doc.path.is_ident("doc") => match &doc.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value().trim().to_owned()),
            _ => None,
        },
        _ => None,
    });
    lines.collect::<Vec<_>>().join("\n")
}
