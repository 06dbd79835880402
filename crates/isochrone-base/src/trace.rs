//! Spans of the statements that are traced. Like logs and metrics they go to one exporter in the process, and
//! without one nothing is recorded. A thread knows the trace of the future that it polls.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::OnceLock;

/// Takes finished spans, and gives them their times and ids.
pub trait Exporter: Send + Sync {
    /// Nanoseconds since 1970.
    fn now_ns(&self) -> u64;
    /// A random number.
    fn new_id(&self) -> u128;
    /// Queues a span or drops it. It never waits.
    fn export(&self, span: SpanData);
}

/// The exporter of the process.
pub static EXPORTER: OnceLock<Box<dyn Exporter>> = OnceLock::new();

thread_local! {
static CURRENT: Cell<Option<Context>> = const { Cell::new(None) };
}

/// Names a span, so that others can be its children.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// The id of the trace.
    pub trace: u128,
    /// The id of the span.
    pub span: u64,
}

impl Context {
    /// That of the work on this thread.
    #[inline]
    pub fn current() -> Option<Context> {
        CURRENT.get()
    }

    /// Reads a W3C `traceparent` of version 0. The second part says whether the caller samples the trace.
    pub fn parse(text: &str) -> Option<(Context, bool)> {
        let mut parts = text.split('-');
        let mut next = |digits| {
            let part = parts.next().filter(|part| part.len() == digits && !part.starts_with('+'))?;
            u128::from_str_radix(part, 16).ok()
        };
        match (next(2)?, next(32)?, next(16)?, next(2)?, parts.next()) {
            (0, trace @ 1.., span @ 1.., flags, None) => {
                Some((Context { trace, span: span as u64 }, flags & 1 == 1))
            }
            _ => None,
        }
    }

    /// Makes it the current one during a call.
    pub fn enter<T>(self, call: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let result = call();
        CURRENT.set(outer);
        result
    }
}

/// Keeps a future in the current trace when another task runs it.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let context = Context::current();
    async move {
        let mut work = pin!(work);
        poll_fn(|cx| match context {
            Some(context) => context.enter(|| work.as_mut().poll(cx)),
            None => work.as_mut().poll(cx),
        })
        .await
    }
}

/// The kinds of span, with their numbers in OpenTelemetry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Kind {
    /// Work or a wait within a node.
    #[default]
    Internal = 1,
    /// The answering of a client or of another node.
    Server = 2,
    /// A request to another node.
    Client = 3,
}

/// What is exported of a span.
#[derive(Debug, Default)]
pub struct SpanData {
    /// Its ids.
    pub context: Context,
    /// The id of the span that caused it.
    pub parent: Option<u64>,
    /// See [`Kind`].
    pub kind: Kind,
    /// What was done.
    pub name: String,
    /// Nanoseconds since 1970.
    pub start_ns: u64,
    /// Nanoseconds since 1970.
    pub end_ns: u64,
    /// Names and values, none of which come from rows.
    pub attributes: Vec<(&'static str, String)>,
    /// Whether the work has failed.
    pub has_failed: bool,
}

/// A span that ends when it is dropped.
pub struct Span(pub Box<SpanData>);

impl Span {
    /// Without a parent it begins a trace. `None` if there is no exporter.
    pub fn begin(parent: Option<Context>, kind: Kind, name: &str) -> Option<Span> {
        let exporter = EXPORTER.get()?;
        let trace = parent.map_or_else(|| exporter.new_id() | 1, |parent| parent.trace);
        Some(Span(Box::new(SpanData {
            context: Context { trace, span: exporter.new_id() as u64 | 1 },
            parent: parent.map(|parent| parent.span),
            kind,
            name: name.to_owned(),
            start_ns: exporter.now_ns(),
            ..SpanData::default()
        })))
    }

    /// Adds an attribute.
    pub fn with(mut self, name: &'static str, value: impl ToString) -> Span {
        self.0.attributes.push((name, value.to_string()));
        self
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(exporter) = EXPORTER.get() {
            exporter.export(SpanData { end_ns: exporter.now_ns(), ..std::mem::take(&mut *self.0) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_traceparent_is_read() {
        let text = "00-0000000000000000000000000000002a-0000000000000007-01";
        assert_eq!(Context::parse(text), Some((Context { trace: 42, span: 7 }, true)));
        assert_eq!(Context::parse(&text.replace("-01", "-00")).map(|read| read.1), Some(false));
        for bad in ["", &text[1..], &text.replace("2a", "00"), &text.replace("2a", "é"), &format!("{text}-")]
        {
            assert_eq!(Context::parse(bad), None, "{bad}");
        }
    }
}
