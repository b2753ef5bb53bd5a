//! `quorate console`: serves the web console on a local port, and proxies its requests to a replica that serves, with the
//! command's credentials.
//!
//! Only the user who ran the command may use these credentials. Other web pages lack the key in the link, and requests
//! for other host names are rejected. Other local users can see the link in the browser's command line, so it works
//! only once: the page exchanges it for a new key.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures::future::poll_fn;
use quorate_membership::verdict::{self, Verdict, judge};
use quorate_rpc::refusal::over_http;
use quorate_rpc::{Client, LeaderChannel, with_causes};
use quorate_server::console::{self, Sender};
use serde::Serialize;
use tokio::process::Command;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tonic::codegen::Service;

use super::survey;
use crate::answer::{CommandOutput, OutputFormat};
use crate::context::Context;
use crate::error::CliError;
use crate::shutdown;

/// What the paths begin with that are handed on.
const API: &str = "/api/v1/";
/// Where the page exchanges the key of the link.
const KEY: &str = "/key";
/// Longest key in bytes.
const KEY_BYTES_MAX: usize = 100;
/// Time between two surveys of the replicas.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request may take. The page has shorter limits for reads.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a browser may take to say that it can't be started. Some stay in the foreground.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long open connections are waited for at the end.
const END_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Local port for the console; 0 picks a free port
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// Print the link instead of opening a browser
    #[arg(long)]
    no_browser: bool,
}

#[derive(Debug, Serialize)]
struct View {
    /// Where the page is. It works once.
    link: String,
    /// Whether a browser was started with it.
    opened: bool,
}

pub(crate) async fn run(
    context: &Context,
    args: Args,
    output: OutputFormat,
) -> Result<CommandOutput, CliError> {
    let client = context.with_min_timeout(CHANGE_TIMEOUT).patient_client()?;
    let verdict = survey::verdict(&client).await?;
    if verdict.endpoints().is_empty() {
        let problem = anyhow::anyhow!("no replica is reachable");
        return Err(CliError::unavailable(problem).hint("see `quorate status` for details"));
    }
    let stop = shutdown::token(false)?;
    let listener = quorate_rpc::socket::listen((Ipv4Addr::LOCALHOST, args.port).into());
    let listener = listener.map_err(|error| {
        CliError::failed(error).context(format!("cannot listen on local port {}", args.port))
    })?;
    let port = listener.local_addr()?.port();
    let (link_key, page) = LocalPage::new(client, verdict);
    let app = axum::Router::new()
        .fallback(answer)
        .with_state(page.clone());
    let serving = axum::serve(listener, app).with_graceful_shutdown(stop.clone().cancelled_owned());
    let link = format!("http://127.0.0.1:{port}/#key={link_key}");
    let opening = async {
        let opened = !args.no_browser && open(&link).await;
        let text = match opened {
            true => format!("opened the console in the browser at http://127.0.0.1:{port}/"),
            false => format!("the console is at {link} (this link works once)"),
        };
        CommandOutput::new(
            &View {
                link: link.clone(),
                opened,
            },
            text,
        )?
        .print_line(output)?;
        quorate_runtime::stderr::tell!("press Ctrl-C to stop");
        std::future::pending::<Result<(), CliError>>().await
    };
    let ended = async {
        stop.cancelled().await;
        sleep(END_TIMEOUT).await;
    };
    tokio::select! {
        served = async { serving.await } => served?,
        told = opening => told?,
        () = ended => {}
        () = page.follow() => {}
    }
    Ok(CommandOutput::silent())
}

/// Opens a link in the browser of this desktop. False if there is none.
async fn open(link: &str) -> bool {
    let is_mac = cfg!(target_os = "macos");
    let shows = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if !is_mac && !shows("DISPLAY") && !shows("WAYLAND_DISPLAY") {
        return false;
    }
    let browser = Command::new(if is_mac { "open" } else { "xdg-open" })
        .arg(link)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let Ok(mut browser) = browser else {
        return false;
    };
    match timeout(BROWSER_TIMEOUT, browser.wait()).await {
        Ok(ended) => ended.is_ok_and(|status| status.success()),
        Err(_) => true,
    }
}

/// The page of this machine, and the replicas that answer for it.
struct LocalPage {
    client: Client,
    /// The replica that gets the requests, and the latest verdict.
    route: watch::Sender<(String, Verdict)>,
    /// The key in the link, until it is exchanged.
    link_key: Mutex<Option<String>>,
    /// The key of the page.
    key: String,
}

impl LocalPage {
    /// The page, and the key for its link.
    fn new(client: Client, verdict: Verdict) -> (String, Arc<Self>) {
        let [link_key, key] = [(); 2].map(|()| format!("{:032x}", rand::random::<u128>()));
        let page = Self {
            client,
            route: watch::Sender::new((verdict.endpoints().pop().unwrap_or_default(), verdict)),
            link_key: Mutex::new(Some(link_key.clone())),
            key,
        };
        (link_key, Arc::new(page))
    }

    /// Moves to another replica whenever the current one does not serve.
    async fn follow(&self) {
        let (mut addresses, cluster) = (
            self.client.endpoints(),
            self.route.borrow().1.cluster.cluster_id.clone(),
        );
        loop {
            sleep(SURVEY_INTERVAL).await;
            let (current, last) = self.route.borrow().clone();
            addresses.extend(last.endpoints());
            addresses.sort();
            addresses.dedup();
            let (mut reports, _) = survey::survey(&self.client, addresses.clone()).await;
            // The page stays with its cluster.
            for report in &mut reports {
                report.is_given = cluster.is_empty() || report.of_cluster(&cluster).is_some();
            }
            let verdict = judge(&reports);
            let best = verdict
                .endpoints()
                .into_iter()
                .max_by_key(|it| *it == current);
            self.route.send_replace((best.unwrap_or(current), verdict));
        }
    }

    /// Whether a request has the page's key.
    fn has_key(&self, headers: &HeaderMap) -> bool {
        let given = headers.get(header::AUTHORIZATION);
        let given = given.and_then(|value| value.to_str().ok());
        given.and_then(|value| value.strip_prefix("Bearer ")) == Some(self.key.as_str())
    }

    /// The page's key for that of the link.
    async fn exchange(&self, body: Body) -> Response {
        let given = axum::body::to_bytes(body, KEY_BYTES_MAX).await;
        let given = given.unwrap_or_default();
        let mut expected = self.link_key.lock().await;
        if expected
            .as_ref()
            .is_none_or(|key| *key.as_bytes() != given[..])
        {
            let problem =
                "this link has already been used; run `quorate console` again for a new one";
            return refuse(StatusCode::FORBIDDEN, problem);
        }
        *expected = None;
        self.key.clone().into_response()
    }

    /// Passes a request on, once. The page repeats its reads.
    async fn hand_on(&self, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let (address, verdict) = self.route.borrow().clone();
        // Neither side of a split sees the other.
        if head.uri.path() == "/api/v1/replicas" && verdict.state == verdict::State::Split {
            let list = serde_json::json!({ "replicas": [], "verdict": verdict.to_proto() });
            return axum::Json(list).into_response();
        }
        let (body, effect) = match head.method.is_safe() {
            true => (tonic::body::Body::empty(), ""),
            false => (
                tonic::body::Body::new(body),
                "; it may have been applied, so check before you retry",
            ),
        };
        let mut call = Request::new(body);
        (*call.method_mut(), *call.uri_mut()) = (head.method, head.uri);
        let kind = head.headers.get(header::CONTENT_TYPE).cloned();
        call.headers_mut()
            .extend(kind.map(|it| (header::CONTENT_TYPE, it)));
        let (code, problem) = match timeout(CHANGE_TIMEOUT, self.ask(&address, call)).await {
            Ok(Ok(response)) => return response,
            Ok(Err(problem)) if effect.is_empty() => (StatusCode::SERVICE_UNAVAILABLE, problem),
            Ok(Err(problem)) => (StatusCode::BAD_GATEWAY, problem),
            Err(_) => (StatusCode::GATEWAY_TIMEOUT, "it timed out".to_owned()),
        };
        refuse(code, &format!("the request failed: {problem}{effect}"))
    }

    /// The answer of one replica, or why there is none.
    async fn ask(
        &self,
        address: &str,
        call: Request<tonic::body::Body>,
    ) -> Result<Response, String> {
        let replica = self.client.channel_to(address).await;
        let mut replica: LeaderChannel = replica.map_err(|error| error.to_string())?;
        let in_words =
            |error: tonic::transport::Error| format!("{address}: {}", with_causes(&error));
        let ready = |cx: &mut std::task::Context<'_>| {
            Service::<Request<tonic::body::Body>>::poll_ready(&mut replica, cx)
        };
        poll_fn(ready).await.map_err(in_words)?;
        let answer = replica.call(call).await.map_err(in_words)?;
        Ok(answer.map(Body::new))
    }
}

/// Whether a request names this machine. A foreign host name can resolve to it, too. `ssh -L` may change the port.
fn is_for_loopback(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| matches!(host.host(), "127.0.0.1" | "[::1]" | "localhost"))
}

async fn answer(State(page): State<Arc<LocalPage>>, request: Request) -> Response {
    let (method, uri, headers) = (request.method(), request.uri(), request.headers());
    if !is_for_loopback(headers) {
        let problem = "the Host header must be 127.0.0.1, [::1] or localhost, with any port";
        return refuse(StatusCode::FORBIDDEN, problem);
    }
    if let Some(file) = console::answer(Sender::Command, method, uri.path(), headers) {
        return file.map(Body::from);
    }
    match uri.path() {
        KEY if *method == Method::POST => page.exchange(request.into_body()).await,
        path if !path.starts_with(API) => nothing_at(uri),
        _ if !page.has_key(headers) => refuse(
            StatusCode::UNAUTHORIZED,
            "open the console with the link that `quorate console` printed",
        ),
        _ => page.hand_on(request).await,
    }
}

fn nothing_at(uri: &Uri) -> Response {
    refuse(
        StatusCode::NOT_FOUND,
        &format!("there is nothing at {}", uri.path()),
    )
}

fn refuse(code: StatusCode, problem: &str) -> Response {
    over_http(code, problem).map(Body::new)
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use quorate_rpc::ClientOptions;

    use super::*;

    /// A page before a dead and a live replica, and the key for its link.
    fn page([dead, live]: &[String; 2]) -> (String, Arc<LocalPage>) {
        let client = Client::new([dead.clone(), live.clone()], ClientOptions::default()).unwrap();
        let reports = [
            (dead, Err("refused".to_owned())),
            (live, Ok(Default::default())),
        ];
        let reports = reports.map(|(address, status)| verdict::Report {
            is_given: true,
            ..verdict::Report::new(address, status)
        });
        LocalPage::new(client, judge(&reports))
    }

    async fn ask(
        page: &Arc<LocalPage>,
        (method, path): (Method, &str),
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let answer = answer(State(page.clone()), request).await;
        let code = answer.status().as_u16();
        let body = axum::body::to_bytes(answer.into_body(), 1 << 20).await;
        let body = String::from_utf8(body.unwrap().to_vec()).unwrap();
        (code, body)
    }

    const HERE: (&str, &str) = ("host", "127.0.0.1:4711");
    const STATUS: (Method, &str) = (Method::GET, "/api/v1/status");

    #[tokio::test]
    async fn only_the_page_of_the_link_gets_answers() {
        let app = axum::Router::new().route("/api/v1/status", get(|| async { "the status" }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let replica = listener.local_addr().unwrap().to_string();
        tokio::spawn(async { axum::serve(listener, app).await });
        // The first one is dead.
        let gone = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dead = gone.local_addr().unwrap().to_string();
        drop(gone);
        let (link_key, page) = page(&[dead, replica]);

        let elsewhere = ("host", "evil.example:4711");
        let html = ("accept", "text/html");
        let (code, _) = ask(&page, (Method::GET, "/"), &[elsewhere, html], "").await;
        assert_eq!(code, 403);
        let (code, text) = ask(&page, (Method::GET, "/"), &[HERE, html], "").await;
        assert!(code == 200 && text.contains("data-through"), "{text}");
        let forwarded = ("host", "localhost:8080");
        assert_eq!(
            ask(&page, (Method::GET, "/"), &[forwarded, html], "")
                .await
                .0,
            200
        );
        let authorization = format!("Bearer {link_key}");
        let link = ("authorization", &*authorization);
        for headers in [&[HERE][..], &[HERE, link]] {
            assert_eq!(ask(&page, STATUS, headers, "").await.0, 401);
        }

        let key = (Method::POST, KEY);
        assert_eq!(ask(&page, key.clone(), &[HERE], "wrong").await.0, 403);
        let (code, given) = ask(&page, key.clone(), &[HERE], &link_key).await;
        assert_eq!(code, 200);
        assert_eq!(ask(&page, key, &[HERE], &link_key).await.0, 403);
        let authorization = format!("Bearer {given}");
        let headers = [HERE, ("authorization", &*authorization)];
        let told = ask(&page, STATUS, &headers, "").await;
        assert_eq!(told, (200, "the status".to_owned()));
    }
}
