use std::collections::BTreeSet;

use super::*;

/// Limit on the compressed size of the whole console.
const PACKED_BYTES_MAX: usize = 60_000;

fn get(path: &str, headers: &[(HeaderName, &str)]) -> Option<Response<Bytes>> {
    let headers = headers
        .iter()
        .map(|(name, value)| (name.clone(), HeaderValue::from_str(value).unwrap()));
    answer(Sender::Replica, &Method::GET, path, &headers.collect())
}

#[test]
fn the_console_is_small() {
    let fetched = FILES
        .iter()
        .filter(|file| ![PAGE_OF_COMMAND, RULES].contains(&file.path));
    let size: usize = fetched
        .map(|file| file.compressed.as_ref().unwrap().len())
        .sum();
    println!("the console has {size} packed bytes; at most {PACKED_BYTES_MAX} are allowed");
    assert!(size <= PACKED_BYTES_MAX, "{size} packed bytes");
}

/// The name that a top-level line of a module declares, if any.
fn declared(line: &str) -> Option<&str> {
    let line = line.strip_prefix("export ").unwrap_or(line);
    let line = line.strip_prefix("async ").unwrap_or(line);
    let kinds = ["const ", "let ", "function ", "class "];
    let rest = kinds.iter().find_map(|kind| line.strip_prefix(kind))?;
    rest.split(|c: char| !c.is_alphanumeric() && c != '_')
        .next()
}

#[test]
fn modules_can_be_joined() {
    let mut names = BTreeSet::new();
    for name in MODULES
        .iter()
        .flat_map(|module| module.lines())
        .filter_map(declared)
    {
        assert!(
            !name.is_empty(),
            "name what is declared at the top one by one"
        );
        assert!(
            names.insert(name),
            "{name} stands at the top of two modules"
        );
    }
    let imports = MODULES.iter().flat_map(|module| module.lines());
    for import in imports.filter(|line| line.starts_with("import ")) {
        let (wanted, _) = import
            .strip_prefix("import { ")
            .and_then(|rest| rest.split_once(" } from './"))
            .expect("an import stands in one line, and gives no other names");
        for name in wanted.split(", ") {
            assert!(names.contains(name), "{name} is imported from nowhere");
        }
    }
    let script = joined(&MODULES);
    assert!(!script.contains("\nimport ") && !script.contains("\nexport "));
}

#[test]
fn a_rule_has_an_anchor_and_no_markdown() {
    let page = get(RULES, &[]).unwrap();
    let page = std::str::from_utf8(page.body()).unwrap();
    assert!(page.contains("<p id=\"7.47\"><b>7.47</b> With Milvus"));
    assert!(!page.contains("](") && !page.contains('`'));
}

#[test]
fn only_browsers_get_the_page() {
    let mut page = get("/", &[(header::ACCEPT, "text/html,*/*;q=0.8")]).unwrap();
    assert_eq!(page.body(), HTML);
    allow_calls(&mut page, &["http://host2:13333".to_owned()]);
    let policy = &page.headers()[header::CONTENT_SECURITY_POLICY];
    let policy = policy.to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'; script-src 'self';"));
    assert!(policy.ends_with("connect-src 'self' http://host2:13333"));
    assert!(get("/", &[(header::ACCEPT, "*/*")]).is_none());
    assert!(get("/", &[]).is_none());
    assert!(get("/console.js", &[]).is_some());
    assert!(get("/console", &[]).is_none());
    let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static("text/html"))]);
    let answer = |sender, method| answer(sender, &method, "/", &headers);
    assert!(answer(Sender::Replica, Method::POST).is_none());
    let of_command = answer(Sender::Command, Method::GET).unwrap();
    let of_command = std::str::from_utf8(of_command.body()).unwrap();
    assert!(of_command.contains("data-through=\"command\""));
}

#[test]
fn a_browser_fetches_a_file_again_only_when_it_has_changed() {
    let packed = get("/console.css", &[(header::ACCEPT_ENCODING, "gzip, br")]).unwrap();
    assert_eq!(packed.headers()[header::CONTENT_ENCODING], "gzip");
    assert_eq!(packed.headers()[header::CACHE_CONTROL], "no-cache");
    let tag = packed.headers()[header::ETAG].to_str().unwrap();
    let again = get("/console.css", &[(header::IF_NONE_MATCH, tag)]).unwrap();
    assert_eq!(
        (again.status(), again.body().len()),
        (StatusCode::NOT_MODIFIED, 0)
    );
    let newer = get("/console.css", &[(header::IF_NONE_MATCH, "\"0\"")]).unwrap();
    assert_eq!(newer.status(), StatusCode::OK);
}
