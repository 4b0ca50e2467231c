//! Gives open pages the last overview when the node exits. Polling would miss it, and a hidden tab does not poll at all, so
//! each page keeps one request open.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use serde_json::Value;
use tokio::sync::oneshot;

/// A browser has six connections to a server, and polling needs some of them. Only the newest requests are kept.
const MAX_PAGES: usize = 3;

#[derive(Clone, Default)]
pub(super) struct Farewell(Arc<Mutex<VecDeque<oneshot::Sender<String>>>>);

impl Farewell {
    /// A body that has the last overview, or an empty object if newer pages take its place.
    pub(super) fn subscribe(&self) -> Body {
        let (sender, receiver) = oneshot::channel();
        let mut pages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pages.retain(|page| !page.is_closed());
        pages.push_front(sender);
        pages.truncate(MAX_PAGES);
        // The headers go out at once, so that the browser does not time out.
        let text = async { Ok::<_, std::io::Error>(receiver.await.unwrap_or_else(|_| "{}".into())) };
        Body::from_stream(futures::stream::once(text))
    }

    /// Answers all pages, and returns their number.
    pub(super) fn send(&self, overview: &Value) -> usize {
        let mut pages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pages.drain(..).filter_map(|page| page.send(overview.to_string()).ok()).count()
    }
}
