//! The requests that the dashboard's page makes.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Json, Router};
use driftless_compute::sample::Sampling;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::{Semaphore, mpsc};

use super::{metrics, with_views};
use crate::daemon::limits::Limits;
use crate::daemon::local_socket::{Question, Request, Verb};
use crate::error::CommandError;
use crate::inference::generation::write_text;
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::store::Folder;

/// The most tokens that the model writes at a time.
const WRITTEN_TOKENS: usize = 200;
const LONGEST_PROMPT: usize = 2000;

#[derive(Clone)]
struct Api {
    folder: Folder,
    node: mpsc::Sender<Request>,
    /// Writing loads a copy of the model, so it happens once at a time.
    writing: Arc<Semaphore>,
}

/// A refusal is part of the page's normal use, so it is an object with `error` and not an HTTP error.
fn reply(result: Result<Value, String>) -> Json<Value> {
    Json(result.unwrap_or_else(|error| json!({ "error": error })))
}

impl Api {
    async fn ask(&self, question: Question) -> Result<Value, String> {
        Ok(Request::submit(&self.node, question, None).await?.pop().unwrap_or_default())
    }
}

pub(super) fn routes(base: &str, folder: Folder, node: mpsc::Sender<Request>) -> Router {
    Router::new()
        .route(&format!("{base}overview"), get(overview))
        .route(&format!("{base}metrics"), get(prometheus))
        .route(&format!("{base}pause"), post(pause))
        .route(&format!("{base}limits"), post(limits))
        .route(&format!("{base}write"), post(write))
        .with_state(Api { folder, node, writing: Arc::new(Semaphore::new(1)) })
}

async fn overview(State(api): State<Api>) -> Json<Value> {
    reply(api.ask(Question::new(Verb::Overview, None)).await.map(with_views))
}

async fn prometheus(State(api): State<Api>) -> impl IntoResponse {
    let overview = api.ask(Question::new(Verb::Overview, None)).await;
    let text = overview.and_then(|overview| metrics::text(&overview).map_err(|error| error.to_string()));
    text.map(|text| ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text))
        .map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error))
}

#[derive(Deserialize)]
struct Pausing {
    session: String,
    paused: bool,
    offline: bool,
}

async fn pause(State(api): State<Api>, Json(wanted): Json<Pausing>) -> Json<Value> {
    let verb = if wanted.paused { Verb::Pause } else { Verb::Resume };
    reply(api.ask(Question { offline: wanted.offline, ..Question::new(verb, Some(wanted.session)) }).await)
}

async fn limits(State(api): State<Api>, Json(changes): Json<Map<String, Value>>) -> Json<Value> {
    for (field, value) in &changes {
        if let Err(error) = Limits::deserialize(json!({ field: value })) {
            return Json(json!({ "error": error.to_string(), "field": field }));
        }
    }
    reply(match Limits::deserialize(changes) {
        Ok(changes) => api.ask(Question { limits: Some(changes), ..Question::new(Verb::Set, None) }).await,
        Err(error) => Err(error.to_string()),
    })
}

#[derive(Deserialize)]
struct Writing {
    session: String,
    prompt: String,
    seed: u64,
}

async fn write(
    State(api): State<Api>,
    Json(Writing { session, prompt, seed }): Json<Writing>,
) -> Json<Value> {
    if prompt.chars().count() > LONGEST_PROMPT {
        return reply(Err(format!("a prompt has at most {LONGEST_PROMPT} characters")));
    }
    let Ok(permit) = api.writing.clone().try_acquire_owned() else {
        return reply(Err("the model is still writing".into()));
    };
    let written = tokio::task::spawn_blocking(move || {
        let (_permit, offline) = (permit, Offline::load(offline::pick(&api.folder, Some(&session))?)?);
        if !offline.charter.manifest.model.is_of_texts() {
            return Err(CommandError::Failed("this session's model does not write text".into()));
        }
        let sampling = Sampling { temperature: 0.8, top_k: Some(40), seed };
        write_text(&offline, if prompt.is_empty() { "\n" } else { &prompt }, WRITTEN_TOKENS, &sampling)
    });
    let written = written.await.unwrap_or_else(|error| Err(CommandError::Failed(error.to_string())));
    reply(written.map(|text| json!({ "text": text })).map_err(|error| error.to_string()))
}
