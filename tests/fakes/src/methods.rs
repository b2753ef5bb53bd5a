//! Finds the methods that take a type of request, in the protocol's own description.

use std::any::type_name;

use quorate_rpc::proto::descriptor_pool;

/// Whether `type_name` is the type of `message`: `…::milvus::proto::data::AssignSegmentIdRequest` that of
/// `milvus.proto.data.AssignSegmentIDRequest`.
fn is_type_of(type_name: &str, message: &str) -> bool {
    let name = type_name.replace("::", ".").to_ascii_lowercase();
    name.ends_with(&format!(".{}", message.to_ascii_lowercase()))
}

/// The paths of all methods that take `Q`, which answer with `A`.
pub(crate) fn paths<Q, A>() -> Vec<String> {
    let mut paths = Vec::new();
    for service in descriptor_pool().services() {
        for method in service.methods() {
            if !is_type_of(type_name::<Q>(), method.input().full_name()) {
                continue;
            }
            let answer = method.output();
            assert!(
                is_type_of(type_name::<A>(), answer.full_name()),
                "{} answers with {}",
                method.full_name(),
                answer.full_name()
            );
            paths.push(format!("/{}/{}", service.full_name(), method.name()));
        }
    }
    assert!(!paths.is_empty(), "no method takes a {}", type_name::<Q>());
    paths
}
