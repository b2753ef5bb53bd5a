//! An attribute that makes gRPC services quick to compile.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{VisitMut, visit_type_path_mut};
use syn::{Error, FnArg, ImplItem, ImplItemFn, ItemImpl, Path, ReturnType, TypePath, parse_quote};

/// Takes the place of `#[async_trait]` on the implementation of a tonic service.
///
/// `#[async_trait]` gives each method lifetime bounds, under which rustc reuses none of its proofs that a type is `Send`
/// or `Sync`. This attribute moves each body into an inherent method without bounds, which the trait's method calls. The
/// future is still boxed only once.
#[proc_macro_attribute]
pub fn grpc_service(
    _: proc_macro::TokenStream,
    item: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    let expanded = syn::parse(item).and_then(expand);
    expanded.unwrap_or_else(Error::into_compile_error).into()
}

fn expand(mut item: ItemImpl) -> syn::Result<TokenStream> {
    let Some((service, _)) = &item.trait_ else {
        return Err(Error::new_spanned(
            &item,
            "expected `impl Service for Type`",
        ));
    };
    let mut handlers = Vec::new();
    for member in &mut item.items {
        if let ImplItem::Fn(method) = member {
            handlers.push(extract_handler(service, method)?);
        }
    }
    let implementor = &item.self_ty;
    Ok(quote! {
        #item
        #[allow(non_snake_case)]
        impl #implementor { #(#handlers)* }
    })
}

/// Returns the inherent method with the body of `method`, and makes `method` call it.
fn extract_handler(service: &Path, method: &mut ImplItemFn) -> syn::Result<TokenStream> {
    let mut signature = method.sig.clone();
    QualifySelf(service).visit_signature_mut(&mut signature);
    let inputs = Vec::from_iter(&signature.inputs);
    let (
        [FnArg::Receiver(receiver), FnArg::Typed(request)],
        ReturnType::Type(_, output),
        Some(name),
    ) = (&inputs[..], &signature.output, service.segments.last())
    else {
        let expected = "expected `async fn method(&self, request: Request<…>) -> Result<…>`";
        return Err(Error::new_spanned(&method.sig, expected));
    };
    // One type implements several services, whose methods may have the same names.
    let handler = format_ident!("{}_{}", name.ident, signature.ident);
    let (name, pattern, request) = (&signature.ident, &request.pat, &request.ty);
    let (attributes, statements) = (&method.attrs, &method.block.stmts);
    let inherent = quote! {
        #(#attributes)*
        fn #handler(#receiver, __request: #request) -> ::futures::future::BoxFuture<'_, #output> {
            Box::pin(async move {
                // This tells the compiler the type of the result before it reads the body.
                if let Some(never) = None::<#output> {
                    return never;
                }
                // As in an `async fn`, the future owns the whole request, even if the pattern ignores it.
                let __request = __request;
                let #pattern = __request;
                #(#statements)*
            })
        }
    };
    *method = parse_quote! {
        fn #name<'a, 'b>(&'a self, request: #request) -> ::futures::future::BoxFuture<'b, #output>
        where
            'a: 'b,
            Self: 'b,
        {
            self.#handler(request)
        }
    };
    Ok(inherent)
}

/// Turns `Self::Stream` into `<Self as Service>::Stream`, which an inherent method requires.
struct QualifySelf<'a>(&'a Path);

impl VisitMut for QualifySelf<'_> {
    fn visit_type_path_mut(&mut self, ty: &mut TypePath) {
        match Vec::from_iter(&ty.path.segments)[..] {
            [first, name] if first.ident == "Self" => {
                let service = self.0;
                *ty = parse_quote!(<Self as #service>::#name);
            }
            _ => visit_type_path_mut(self, ty),
        }
    }
}
