//! The web console for operators, served at `/` on the client port.
//!
//! It consists of one HTML file, one style sheet and one script that bundles all modules, so a page never mixes modules
//! from two releases. These files contain no secrets and need no authentication. All data comes from `/api/v1`, where
//! access control applies.

pub(crate) mod cors;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};

/// What the page may do besides showing itself. More places that it may call can follow.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'; connect-src 'self'";
const PAGE: &str = "/";
/// Not a path that can be asked for.
const PAGE_OF_COMMAND: &str = "";
const HTML: &str = include_str!("console/page.html");
/// The modules of the script. Each stands behind those that it needs while it begins.
const MODULES: [&str; 17] = [
    include_str!("console/dom.js"),
    include_str!("console/format.js"),
    include_str!("console/api.js"),
    include_str!("console/dialog.js"),
    include_str!("console/parts.js"),
    include_str!("console/feeds.js"),
    include_str!("console/pictures.js"),
    include_str!("console/actions.js"),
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

static FILES: LazyLock<[ConsoleFile; 4]> = LazyLock::new(|| {
    let through = "<html lang=\"en\" data-through=\"command\">";
    let of_command = HTML.replacen("<html lang=\"en\">", through, 1);
    [
        ConsoleFile::new(PAGE, "text/html; charset=utf-8", HTML),
        ConsoleFile::new(PAGE_OF_COMMAND, "text/html; charset=utf-8", &of_command),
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

/// A file of the console.
struct ConsoleFile {
    path: &'static str,
    kind: &'static str,
    plain: Bytes,
    packed: Option<Bytes>,
    /// Changes with the contents.
    tag: String,
}

impl ConsoleFile {
    fn new(path: &'static str, kind: &'static str, text: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        Self {
            path,
            kind,
            plain: Bytes::copy_from_slice(text.as_bytes()),
            packed: pack(text).ok().map(Bytes::from),
            tag: format!("\"{:016x}\"", hasher.finish()),
        }
    }

    /// The answer to a browser. It asks again each time whether the file has changed, and so has the new one at once
    /// after an upgrade.
    fn answer(&self, headers: &HeaderMap) -> Response<Bytes> {
        let accepts = |name: HeaderName, what: &str| {
            let given = headers.get_all(name).iter();
            let mut texts = given.filter_map(|value| value.to_str().ok());
            texts.any(|text| text.contains(what))
        };
        let is_known = accepts(header::IF_NONE_MATCH, &self.tag);
        let packed = self.packed.clone();
        let packed = packed.filter(|_| !is_known && accepts(header::ACCEPT_ENCODING, "gzip"));
        let is_packed = packed.is_some();
        let mut answer = Response::new(match packed {
            _ if is_known => Bytes::new(),
            Some(packed) => packed,
            None => self.plain.clone(),
        });
        let told = answer.headers_mut();
        if is_packed {
            told.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        told.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.kind));
        told.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        let differs_by = HeaderValue::from_static("accept, accept-encoding");
        told.insert(header::VARY, differs_by);
        if let Ok(tag) = HeaderValue::from_str(&self.tag) {
            told.insert(header::ETAG, tag);
        }
        if is_known {
            *answer.status_mut() = StatusCode::NOT_MODIFIED;
        }
        answer
    }
}

fn pack(text: &str) -> std::io::Result<Vec<u8>> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::best());
    packer.write_all(text.as_bytes())?;
    packer.finish()
}

/// One script of several modules, without their imports, exports, indentation and comments. No name may stand at the
/// top of two modules.
fn joined(modules: &[&str]) -> String {
    let lines = modules.iter().flat_map(|module| module.lines());
    let lines = lines.map(str::trim).filter(|line| {
        let left_out = ["import ", "//", "/*", "*"];
        !line.is_empty() && !left_out.iter().any(|begin| line.starts_with(begin))
    });
    let lines = lines.map(|line| line.strip_prefix("export ").unwrap_or(line));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// The file of the console that a request is for, if it is for one. `/` is the console only for browsers: programs get
/// 404 there.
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
    let mut answer = file.answer(headers);
    let told = answer.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        told.insert(name, HeaderValue::from_static(value));
    }
    if *method == Method::HEAD {
        *answer.body_mut() = Bytes::new();
    }
    Some(answer)
}

/// Lets a page call these places, too.
pub(crate) fn allow_calls(answer: &mut Response<Bytes>, places: &[String]) {
    if places.is_empty() {
        return;
    }
    if let Ok(policy) = HeaderValue::try_from(format!("{POLICY} {}", places.join(" "))) {
        let told = answer.headers_mut();
        told.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
