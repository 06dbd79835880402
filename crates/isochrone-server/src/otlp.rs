//! Sends the spans of traced statements to an OpenTelemetry collector, as OTLP/HTTP with JSON.
//!
//! No statement waits for it. Spans that find the queue full, or that the collector does not take, are
//! dropped and counted.

use std::time::Duration;

use anyhow::{Context, ensure};
use isochrone_base::trace::{EXPORTER, Exporter, Kind, SpanData};
use isochrone_env::Env;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use url::Url;

use crate::http_client::Endpoint;

const QUEUE_SPANS_MAX: usize = 8_192;
/// Spans of one request, and how long the first of them waits for the others.
const BATCH_SPANS_MAX: usize = 512;
const BATCH_DELAY: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The URL that takes traces. One without a path gets `/v1/traces`.
#[derive(Clone, Debug)]
pub struct Collector(Url);

impl std::str::FromStr for Collector {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Collector> {
        let is_plain = |url: &Url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@');
        let mut url =
            Url::parse(text).ok().filter(is_plain).context("expected http[s]://HOST:PORT[/PATH]")?;
        if url.path() == "/" {
            url.set_path("/v1/traces");
        }
        Ok(Collector(url))
    }
}

struct Queue {
    env: Env,
    spans: mpsc::Sender<SpanData>,
}

fn count_dropped(spans: usize) {
    metrics::counter!("isochrone_trace_spans_dropped_total").increment(spans as u64);
}

impl Exporter for Queue {
    fn now_ns(&self) -> u64 {
        self.env.clock.wall().now_us.saturating_mul(1_000)
    }

    fn new_id(&self) -> u128 {
        self.env.random.next_u128()
    }

    fn export(&self, span: SpanData) {
        // The parts of a long statement leave room for the statement itself, which comes last.
        let has_room = span.kind == Kind::Server || self.spans.capacity() > QUEUE_SPANS_MAX / 4;
        if !has_room || self.spans.try_send(span).is_err() {
            count_dropped(1);
        }
    }
}

fn attributes(all: &[(&str, String)]) -> Value {
    let encode = |(key, value): &(&str, String)| {
        let is_number = key.starts_with("isochrone.") && value.parse::<i64>().is_ok();
        let kind = if is_number { "intValue" } else { "stringValue" };
        json!({"key": key, "value": {kind: value}})
    };
    all.iter().map(encode).collect()
}

fn encode(span: &SpanData) -> Value {
    json!({
        "traceId": format!("{:032x}", span.context.trace),
        "spanId": format!("{:016x}", span.context.span),
        "parentSpanId": span.parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
        "name": span.name,
        "kind": span.kind as u8,
        "startTimeUnixNano": span.start_ns.to_string(),
        "endTimeUnixNano": span.end_ns.to_string(),
        "attributes": attributes(&span.attributes),
        "status": {"code": if span.has_failed { 2 } else { 0 }},
    })
}

impl Collector {
    /// Makes the process trace, and returns the task that sends its spans.
    pub(crate) fn start(self, env: Env, node: isochrone_base::NodeId) -> impl Future<Output = ()> {
        let (spans, mut queue) = mpsc::channel(QUEUE_SPANS_MAX);
        let _second = EXPORTER.set(Box::new(Queue { env, spans }));
        count_dropped(0);
        let resource = attributes(&[
            ("service.name", "isochrone".to_owned()),
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id", node.to_string()),
        ]);
        async move {
            let mut was_failing = false;
            while let Some(first) = queue.recv().await {
                if queue.len() < BATCH_SPANS_MAX {
                    tokio::time::sleep(BATCH_DELAY).await;
                }
                let more = std::iter::from_fn(|| queue.try_recv().ok());
                let spans = Vec::from_iter(
                    [first].into_iter().chain(more).take(BATCH_SPANS_MAX).map(|span| encode(&span)),
                );
                let sent = self.send(&resource, &spans).await.inspect_err(|_| count_dropped(spans.len()));
                if let (false, Err(error)) = (std::mem::replace(&mut was_failing, sent.is_err()), sent) {
                    tracing::warn!(%error, "traces are dropped until the collector takes them");
                }
            }
        }
    }

    async fn send(&self, resource: &Value, spans: &[Value]) -> anyhow::Result<()> {
        let scope = json!({"scope": {"name": "isochrone"}, "spans": spans});
        let body = json!({"resourceSpans": [{"resource": {"attributes": resource}, "scopeSpans": [scope]}]});
        let request = hyper::Request::post(self.0.as_str()).header("content-type", "application/json");
        let (endpoint, request) = (Endpoint::new(&self.0, None), request.body(body.to_string().into())?);
        let (answer, _) =
            tokio::time::timeout(REQUEST_TIMEOUT, endpoint.exchange(request, ANSWER_BYTES_MAX)).await??;
        ensure!(answer.status.is_success(), "the collector answered {}", answer.status);
        Ok(())
    }
}
