//! HTTP requests to the Hub, with the timeouts and retries of `huggingface_hub`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use driftless_network::blobs::Traffic;
use reqwest::header::{AsHeaderName, CONTENT_RANGE, LINK, LOCATION, RANGE, RETRY_AFTER};
use reqwest::{Response, StatusCode, Url, redirect};

use crate::terminal::output::Output;

/// How often a request is repeated while it brings nothing.
const RETRIES: u32 = 5;
/// The same for a joiner, who can turn to the peers. It also gives up on a download that brings less than [`CRAWL`] bytes within the
/// time that a connection may be silent.
const JOINER_RETRIES: u32 = 1;
const CRAWL: u64 = 64 << 10;
/// How often a download that has begun tries to connect again, which takes over four minutes.
const OUTAGE_RETRIES: u32 = 9;
/// The longest wait that the Hub can ask for. Its rate limits last five minutes.
const LONGEST_WAIT: Duration = Duration::from_secs(301);
const REDIRECTS: usize = 10;

/// How the Hub is reached.
pub(super) struct Access {
    pub endpoint: Url,
    pub token: Option<String>,
    /// A URL. Without it, the usual variables such as `HTTPS_PROXY` apply.
    pub proxy: Option<String>,
    /// How long a connection may be silent.
    pub timeout: Duration,
    /// The wait before the first retry. It doubles with each.
    pub wait: Duration,
    /// A joiner's counters and bandwidth limit.
    pub traffic: Option<Arc<Traffic>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the Hub answered {0}")]
    Status(StatusCode, Option<Duration>),
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Answer(&'static str),
    #[error("it has {found} bytes, but the Hub lists {listed}")]
    Size { found: u64, listed: u64 },
    #[error(transparent)]
    Disk(#[from] std::io::Error),
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Failure {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |&error| error.source());
        let cause = causes.last().map(ToString::to_string).unwrap_or_default();
        if error.is_connect() { Failure::Unreachable(cause) } else { Failure::Connection(cause) }
    }
}

/// A whole answer.
#[derive(Clone)]
pub(super) struct Page {
    pub bytes: Vec<u8>,
    /// The address of the next page, if the answer has several.
    pub next: Option<Url>,
}

pub(super) struct Client {
    http: reqwest::Client,
    access: Access,
    output: Output,
    answers: Mutex<BTreeMap<Url, Page>>,
}

impl Client {
    pub(super) fn new(access: Access, output: Output) -> Result<Client, Failure> {
        // The HTTP client needs a provider. This fails only if the process has one already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("driftless/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .connect_timeout(access.timeout)
            .read_timeout(access.timeout);
        if let Some(proxy) = &access.proxy {
            builder = builder.proxy(reqwest::Proxy::all(proxy)?);
        }
        Ok(Client { http: builder.build()?, access, output, answers: Mutex::default() })
    }

    /// Whether it gets a model that a session names, and not one that the user does.
    pub(super) fn is_for_joiner(&self) -> bool {
        self.access.traffic.is_some()
    }

    /// How often a request is repeated while it brings nothing.
    pub(super) fn retries(&self) -> u32 {
        if self.is_for_joiner() { JOINER_RETRIES } else { RETRIES }
    }

    /// The address of these path segments on the Hub.
    pub(super) fn url<'a>(&self, segments: impl IntoIterator<Item = &'a str>) -> Url {
        let mut url = self.access.endpoint.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty().extend(segments);
        }
        url
    }

    /// A whole answer of at most `limit` bytes. It is asked for once, so that a command takes all files from one commit.
    pub(super) async fn read(&self, url: &Url, limit: usize, retries: u32) -> Result<Page, Failure> {
        let answers = || self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(answer) = answers().get(url) {
            return Ok(answer.clone());
        }
        let mut failures = 0;
        loop {
            match self.read_once(url, limit).await {
                Err(failure) if failures < retries => self.pause(failure, &mut failures).await?,
                done => return done.inspect(|answer| drop(answers().insert(url.clone(), answer.clone()))),
            }
        }
    }

    async fn read_once(&self, url: &Url, limit: usize) -> Result<Page, Failure> {
        let (mut response, mut bytes) = (self.get(url, 0).await?, Vec::new());
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > limit {
                return Err(Failure::Answer("the Hub's answer is too long"));
            }
        }
        Ok(Page { bytes, next: next_page(&response)? })
    }

    /// Appends what `file` still lacks.
    pub(super) async fn download(&self, url: &Url, file: &mut File) -> Result<(), Failure> {
        let (mut failures, mut outages, mut longest) = (0, 0, file.metadata()?.len());
        loop {
            let Err(failure) = self.download_once(url, file).await else { return Ok(()) };
            let len = file.metadata()?.len();
            if len > longest {
                (failures, outages, longest) = (0, 0, len);
            }
            let (count, most) = match failure {
                Failure::Unreachable(_) if len > 0 => (&mut outages, OUTAGE_RETRIES),
                _ => (&mut failures, self.retries()),
            };
            if *count == most {
                return Err(failure);
            }
            self.pause(failure, count).await?;
        }
    }

    async fn download_once(&self, url: &Url, file: &mut File) -> Result<(), Failure> {
        // A range that begins at the end of a complete file would be refused.
        let mut from = file.metadata()?.len().saturating_sub(1);
        let mut response = self.get(url, from).await?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            from = 0;
        } else if !header(&response, CONTENT_RANGE)
            .is_some_and(|range| range.starts_with(&format!("bytes {from}-")))
        {
            return Err(Failure::Answer("the server sent another part of the file"));
        }
        file.set_len(from)?;
        file.seek(std::io::SeekFrom::Start(from))?;
        let bar =
            progress_bar(response.content_length().map(|rest| from + rest), self.output).with_position(from);
        let (mut since, mut arrived) = (Instant::now(), 0);
        while let Some(chunk) = response.chunk().await? {
            file.write_all(&chunk)?;
            bar.inc(chunk.len() as u64);
            let Some(traffic) = &self.access.traffic else { continue };
            arrived += chunk.len() as u64;
            if arrived < CRAWL
                && since.elapsed() > self.access.timeout
                && traffic.down.ready_in(CRAWL).is_zero()
            {
                return Err(Failure::Answer("the download has nearly stopped"));
            }
            traffic.receive(chunk.len() as u64).await;
            if arrived >= CRAWL {
                (since, arrived) = (Instant::now(), 0);
            }
        }
        Ok(())
    }

    /// Follows redirects itself, so that no other server than the Hub sees the token.
    async fn get(&self, url: &Url, from: u64) -> Result<Response, Failure> {
        let (mut url, mut token) = (url.clone(), self.access.token.as_ref());
        for _ in 0..REDIRECTS {
            let mut request = self.http.get(url.clone());
            let sent = token.filter(|_| url.origin() == self.access.endpoint.origin());
            if let Some(token) = sent {
                request = request.bearer_auth(token);
            }
            if from > 0 {
                request = request.header(RANGE, format!("bytes={from}-"));
            }
            let response = request.send().await?;
            match (response.status(), header(&response, LOCATION).and_then(|next| url.join(next).ok())) {
                (status, _) if status.is_success() => return Ok(response),
                (status, Some(next)) if status.is_redirection() => url = next,
                // The Hub refuses an expired token even for a public repository.
                (StatusCode::UNAUTHORIZED, _) if sent.is_some() => token = None,
                (status, _) => {
                    // Every answer has this header, not only a refusal.
                    let reset =
                        header(&response, "ratelimit").filter(|_| status == StatusCode::TOO_MANY_REQUESTS);
                    let asked =
                        reset.and_then(until_reset).or(header(&response, RETRY_AFTER).and_then(delay));
                    return Err(Failure::Status(status, asked));
                }
            }
        }
        Err(Failure::Answer("the Hub redirects in a circle"))
    }

    /// Waits before a retry, or returns a failure that would only repeat.
    async fn pause(&self, failure: Failure, failures: &mut u32) -> Result<(), Failure> {
        let asked = match failure {
            Failure::Status(status, asked) if matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) => asked,
            Failure::Connection(_) | Failure::Unreachable(_) => None,
            lasting => return Err(lasting),
        };
        let wait = asked.unwrap_or(self.access.wait * (1 << *failures)).min(LONGEST_WAIT);
        *failures += 1;
        self.output
            .note(&format!("note: a download failed ({failure}); trying again in {} s", wait.as_secs_f32()));
        tokio::time::sleep(wait).await;
        Ok(())
    }
}

fn header(response: &Response, name: impl AsHeaderName) -> Option<&str> {
    response.headers().get(name)?.to_str().ok()
}

/// The target of a header such as `Link: <URL>; rel="next"` (RFC 8288).
fn next_page(response: &Response) -> Result<Option<Url>, Failure> {
    let headers = response.headers().get_all(LINK).iter().filter_map(|value| value.to_str().ok());
    let mut links = headers.flat_map(|value| value.split('<')).filter_map(|link| link.split_once('>'));
    let next = links.find(|(_, parameters)| parameters.replace(['"', ' '], "").contains("rel=next"));
    next.map(|(target, _)| response.url().join(target))
        .transpose()
        .map_err(|_| Failure::Answer("its next page has no address"))
}

/// The wait that a header such as `RateLimit: "api";r=0;t=55` asks for, rounded up.
fn until_reset(text: &str) -> Option<Duration> {
    let seconds: u32 =
        text.replace(' ', "").split([';', ',']).find_map(|part| part.strip_prefix("t=")?.parse().ok())?;
    Some(Duration::from_secs(u64::from(seconds) + 1))
}

/// The value of `Retry-After`, which is a number of seconds or a date.
pub(super) fn delay(text: &str) -> Option<Duration> {
    text.trim().parse().ok().map(Duration::from_secs).or_else(|| {
        let left = chrono::DateTime::parse_from_rfc2822(text).ok()?.signed_duration_since(chrono::Utc::now());
        Some(left.to_std().unwrap_or_default())
    })
}

fn progress_bar(len: Option<u64>, output: Output) -> indicatif::ProgressBar {
    let style = indicatif::ProgressStyle::with_template(
        "{wide_bar} {decimal_bytes} of {decimal_total_bytes}, {eta} left",
    );
    match (len.filter(|_| output.is_live()), style) {
        (Some(len), Ok(style)) => indicatif::ProgressBar::new(len).with_style(style),
        _ => indicatif::ProgressBar::hidden(),
    }
}
