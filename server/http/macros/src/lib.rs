//! Keeps utoipa's builders out of the HTTP crate, except in its unit tests.
//!
//! The builders are slow to compile, and always produce the same document. A node serves a stored
//! copy of it, so it needs only the method and the path of each annotation.

use proc_macro::{TokenStream, TokenTree};

/// Takes the arguments of `utoipa::path`, which must begin with `METHOD, path = "…"`, and defines
/// the constant that [`route_of!`] names.
#[proc_macro_attribute]
pub fn operation(arguments: TokenStream, handler: TokenStream) -> TokenStream {
    let words: Vec<String> = arguments.clone().into_iter().map(|word| word.to_string()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let [method, ",", "path", "=", path, ..] = words.as_slice() else {
        return parse(r#"compile_error!("expected `METHOD, path = PATH`");"#);
    };
    let is_keyword = |token: &TokenTree| token.to_string() == "fn";
    let Some(name) = handler.clone().into_iter().skip_while(|token| !is_keyword(token)).nth(1)
    else {
        return parse(r#"compile_error!("expected a function");"#);
    };
    let mut output = parse(&format!(
        "pub(crate) const {}: (axum::routing::MethodFilter, &str) =
            (axum::routing::MethodFilter::{}, {path});
        #[cfg_attr(test, utoipa::path({arguments}))]",
        constant_of(&name.to_string()),
        method.to_uppercase(),
    ));
    output.extend(handler);
    output
}

/// Expands to the method and the path of a handler, such as `topic::create`.
#[proc_macro]
pub fn route_of(handler: TokenStream) -> TokenStream {
    let handler = handler.to_string();
    let (module, name) = handler.rsplit_once("::").unwrap_or(("self", &handler));
    parse(&format!("{module}::{}", constant_of(name.trim())))
}

/// Accepts the attributes of utoipa's derive macro of this name, and generates nothing.
#[proc_macro_derive(ToSchema, attributes(schema, serde))]
pub fn to_schema(_: TokenStream) -> TokenStream {
    TokenStream::new()
}

/// Accepts the attributes of utoipa's derive macro of this name, and generates nothing.
#[proc_macro_derive(IntoParams, attributes(param, into_params, serde))]
pub fn into_params(_: TokenStream) -> TokenStream {
    TokenStream::new()
}

fn constant_of(handler: &str) -> String {
    format!("ROUTE_OF_{}", handler.to_uppercase())
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("the code consists of valid tokens")
}
