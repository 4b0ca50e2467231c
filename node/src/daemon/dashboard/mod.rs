//! The dashboard: a page and Prometheus metrics on loopback.
//!
//! Its handlers send the same requests as other commands do, and run in tasks of their own, so a slow browser delays nothing.
//! Every path begins with a secret token. The Host and Origin headers are checked too, against DNS rebinding and requests from
//! other sites.

mod api;
mod farewell;
mod metrics;
mod stored;

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request as HttpRequest, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use rand::TryRng;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::daemon::local_socket::Request;
use crate::daemon::status::View;
use crate::error::CommandError;
use crate::terminal::hints::with_dir;
use driftless_runtime::store::Folder;
use farewell::Farewell;

pub(crate) use stored::{PAGE, write_page};

/// How long a node that exits waits for open pages to take its last overview.
const LAST_ANSWER: Duration = Duration::from_secs(2);
const FILE: &str = "dashboard.json";
const POLICY: &str =
    "default-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// The page's files: name, media type and content.
const FILES: [(&str, &str, &str); 5] = [
    ("", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("page.css", "text/css", include_str!("page/page.css")),
    ("page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
    ("uplot.css", "text/css", include_str!("page/uplot/uPlot.min.css")),
    ("uplot.js", "text/javascript", include_str!("page/uplot/uPlot.iife.min.js")),
];

/// It is stored, so that bookmarks and Prometheus keep working after a restart.
#[derive(Debug, Serialize, Deserialize)]
struct Address {
    port: u16,
    token: String,
}

/// The server. Dropping it stops it.
pub(crate) struct Dashboard {
    address: Address,
    task: JoinHandle<()>,
    farewell: Farewell,
    /// Dropping it makes the server finish its answers and end.
    serving: Option<oneshot::Sender<()>>,
}

impl Address {
    fn read(folder: &Folder) -> Option<Address> {
        let address: Address = serde_json::from_slice(&std::fs::read(folder.path().join(FILE)).ok()?).ok()?;
        (address.token.len() == 32 && address.token.bytes().all(|digit| digit.is_ascii_hexdigit()))
            .then_some(address)
    }
}

impl Dashboard {
    /// Starts the server again if the user has ever asked for it.
    pub(crate) fn resume(folder: &Folder, node: mpsc::Sender<Request>) -> Option<Dashboard> {
        Address::read(folder)?;
        Dashboard::start(folder, node)
            .inspect_err(|error| tracing::warn!(%error, "cannot start the dashboard"))
            .ok()
    }

    pub(crate) fn start(folder: &Folder, node: mpsc::Sender<Request>) -> Result<Dashboard, CommandError> {
        let failed =
            |error: std::io::Error| CommandError::Failed(format!("cannot listen on loopback: {error}"));
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let (listener, address) =
            match Address::read(folder).and_then(|address| Some((bind(address.port).ok()?, address))) {
                Some(kept) => kept,
                // The program that has taken the old port may have been sent the old token.
                None => {
                    let (listener, mut secret) = (bind(0).map_err(failed)?, [0; 16]);
                    SysRng
                        .try_fill_bytes(&mut secret)
                        .map_err(|error| CommandError::Failed(error.to_string()))?;
                    let address = Address {
                        port: listener.local_addr().map_err(failed)?.port(),
                        token: data_encoding::HEXLOWER.encode(&secret),
                    };
                    folder.put(FILE, json!(address).to_string().as_bytes())?;
                    (listener, address)
                }
            };
        listener.set_nonblocking(true).map_err(failed)?;
        let listener = tokio::net::TcpListener::from_std(listener).map_err(failed)?;
        let base = format!("/{}/", address.token);
        let (farewell, (serving, closed)) = (Farewell::default(), oneshot::channel());
        let last =
            post(async |State(farewell): State<Farewell>| farewell.subscribe()).with_state(farewell.clone());
        let mut routes: Router = api::routes(&base, folder.clone(), node).route(&format!("{base}last"), last);
        let page = Redirect::temporary(&base);
        routes = routes.route(base.trim_end_matches('/'), get(async move || page));
        for (name, media_type, content) in FILES {
            routes = routes.route(
                &format!("{base}{name}"),
                get(async move || ([(header::CONTENT_TYPE, media_type)], content)),
            );
        }
        let routes = routes.layer(from_fn_with_state(blake3::hash(address.token.as_bytes()), protect));
        let server = axum::serve(listener, routes).with_graceful_shutdown(async { _ = closed.await });
        let task = tokio::spawn(async move { drop(server.await) });
        Ok(Dashboard { address, task, farewell, serving: Some(serving) })
    }

    /// Leaves open pages with the last state of these sessions, and stops the server.
    pub(crate) async fn close(mut self, sessions: Vec<Value>) {
        if self.farewell.send(&stored::overview(sessions)) > 0 {
            drop(self.serving.take());
            let _ = tokio::time::timeout(LAST_ANSWER, &mut self.task).await;
        }
    }

    pub(crate) fn addresses(&self) -> Value {
        let url = format!("http://127.0.0.1:{}/{}/", self.address.port, self.address.token);
        json!({ "metrics": format!("{url}metrics"), "url": url })
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Adds to an overview what `status` says about each session, and the command that starts the node.
fn with_views(mut overview: Value) -> Value {
    for session in overview["sessions"].as_array_mut().into_iter().flatten() {
        session["view"] = json!(session.as_object().map(View::of));
    }
    overview["start"] = with_dir("`driftless run`").into();
    overview
}

/// Whether a request was made for this machine, and not by another site. Any port will do, so that SSH can forward it.
fn is_local(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST).and_then(|host| host.to_str().ok()) else { return false };
    let name =
        host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let is_own = |origin: &HeaderValue| *origin == format!("http://{host}");
    matches!(name, "127.0.0.1" | "localhost") && headers.get(header::ORIGIN).is_none_or(is_own)
}

async fn protect(State(token): State<blake3::Hash>, request: HttpRequest, next: Next) -> Response {
    // Hashes are compared in constant time.
    let given = blake3::hash(request.uri().path().split('/').nth(1).unwrap_or_default().as_bytes());
    if given != token || !is_local(request.headers()) {
        return (StatusCode::FORBIDDEN, "Open the address that `driftless dashboard` prints.\n")
            .into_response();
    }
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, next.run(request).await).into_response()
}
