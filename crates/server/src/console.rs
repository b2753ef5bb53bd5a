//! The web console for operators, served at `/` on the client port.
//!
//! It consists of one HTML file, one style sheet and one script that bundles all modules, so a page never mixes modules
//! from two releases. These files contain no secrets and need no authentication. All data comes from `/api/v1`, where
//! access control applies.

pub(crate) mod cors;
mod rules;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};

/// The Content-Security-Policy. `connect-src` comes last, so that `allow_calls` can append origins.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'; connect-src 'self'";
const PAGE: &str = "/";
/// The lookup key of the page that `quorate console` serves. It cannot be requested directly.
const PAGE_OF_COMMAND: &str = "";
/// Loaded only when the user follows a link to a rule.
const RULES: &str = "/console-rules.html";
const HTML: &str = include_str!("console/page.html");
/// The script's modules. Each comes after the modules that it uses while loading.
const MODULES: [&str; 18] = [
    include_str!("console/dom.js"),
    include_str!("console/format.js"),
    include_str!("console/api.js"),
    include_str!("console/dialog.js"),
    include_str!("console/parts.js"),
    include_str!("console/feeds.js"),
    include_str!("console/pictures.js"),
    include_str!("console/actions.js"),
    include_str!("console/nodes.js"),
    include_str!("console/health.js"),
    include_str!("console/data.js"),
    include_str!("console/segment.js"),
    include_str!("console/work.js"),
    include_str!("console/happened.js"),
    include_str!("console/keys.js"),
    include_str!("console/key.js"),
    include_str!("console/doctor.js"),
    include_str!("console/main.js"),
];

/// Which process serves the console to the browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A replica. The page fails over to other replicas and authenticates with a token.
    Replica,
    /// `quorate console`, which handles failover and authentication for the page.
    Command,
}

static FILES: LazyLock<[ConsoleFile; 5]> = LazyLock::new(|| {
    let through = "<html lang=\"en\" data-through=\"command\">";
    let of_command = HTML.replacen("<html lang=\"en\">", through, 1);
    [
        ConsoleFile::new(PAGE, "text/html; charset=utf-8", HTML),
        ConsoleFile::new(PAGE_OF_COMMAND, "text/html; charset=utf-8", &of_command),
        ConsoleFile::new(RULES, "text/html; charset=utf-8", &rules::page()),
        ConsoleFile::new(
            "/console.css",
            "text/css; charset=utf-8",
            include_str!("console/style.css"),
        ),
        ConsoleFile::new(
            "/console.js",
            "text/javascript; charset=utf-8",
            &joined(&MODULES),
        ),
    ]
});

struct ConsoleFile {
    path: &'static str,
    content_type: &'static str,
    plain: Bytes,
    compressed: Option<Bytes>,
    /// The ETag, a hash of the contents.
    tag: String,
}

impl ConsoleFile {
    fn new(path: &'static str, content_type: &'static str, text: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        Self {
            path,
            content_type,
            plain: Bytes::copy_from_slice(text.as_bytes()),
            compressed: gzip(text).ok().map(Bytes::from),
            tag: format!("\"{:016x}\"", hasher.finish()),
        }
    }

    /// Builds the response for this file. Browsers must revalidate on every load, so they get the new file immediately
    /// after an upgrade.
    fn response(&self, headers: &HeaderMap) -> Response<Bytes> {
        let accepts = |name: HeaderName, what: &str| {
            let given = headers.get_all(name).iter();
            let mut texts = given.filter_map(|value| value.to_str().ok());
            texts.any(|text| text.contains(what))
        };
        let is_cached = accepts(header::IF_NONE_MATCH, &self.tag);
        let compressed = self.compressed.clone();
        let compressed =
            compressed.filter(|_| !is_cached && accepts(header::ACCEPT_ENCODING, "gzip"));
        let is_compressed = compressed.is_some();
        let mut response = Response::new(match compressed {
            _ if is_cached => Bytes::new(),
            Some(compressed) => compressed,
            None => self.plain.clone(),
        });
        let response_headers = response.headers_mut();
        if is_compressed {
            response_headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response_headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static(self.content_type),
        );
        response_headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        let vary = HeaderValue::from_static("accept, accept-encoding");
        response_headers.insert(header::VARY, vary);
        if let Ok(tag) = HeaderValue::from_str(&self.tag) {
            response_headers.insert(header::ETAG, tag);
        }
        if is_cached {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        }
        response
    }
}

fn gzip(text: &str) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

/// Concatenates modules into one script, without imports, exports, indentation and comments. Top-level names must be
/// unique across modules.
fn joined(modules: &[&str]) -> String {
    let lines = modules.iter().flat_map(|module| module.lines());
    let lines = lines.map(str::trim).filter(|line| {
        let skipped = ["import ", "//", "/*", "*"];
        !line.is_empty() && !skipped.iter().any(|prefix| line.starts_with(prefix))
    });
    let lines = lines.map(|line| line.strip_prefix("export ").unwrap_or(line));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns the response if the request is for a console file. `/` matches only if the request accepts HTML, so clients
/// other than browsers get 404 there.
pub fn answer(
    sender: Sender,
    method: &Method,
    path: &str,
    headers: &HeaderMap,
) -> Option<Response<Bytes>> {
    let accept = headers.get(header::ACCEPT);
    let accept = accept.and_then(|value| value.to_str().ok());
    let path = match (path, sender) {
        (PAGE_OF_COMMAND, _) => return None,
        (PAGE, _) if !accept.is_some_and(|accept| accept.contains("text/html")) => return None,
        (PAGE, Sender::Command) => PAGE_OF_COMMAND,
        (path, _) => path,
    };
    let file = FILES.iter().find(|file| file.path == path)?;
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    let mut response = file.response(headers);
    let response_headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        response_headers.insert(name, HeaderValue::from_static(value));
    }
    if *method == Method::HEAD {
        *response.body_mut() = Bytes::new();
    }
    Some(response)
}

/// Extends the response's Content-Security-Policy, so that the page may also send requests to `origins`.
pub(crate) fn allow_calls(response: &mut Response<Bytes>, origins: &[String]) {
    if origins.is_empty() {
        return;
    }
    if let Ok(policy) = HeaderValue::try_from(format!("{POLICY} {}", origins.join(" "))) {
        let response_headers = response.headers_mut();
        response_headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
