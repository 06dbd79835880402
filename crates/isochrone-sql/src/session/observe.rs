//! Measures each statement of a client, and hands the result to the statistics, the log and the trace.

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_base::trace::{self, Context, Span};
use isochrone_base::version;
use isochrone_gateway::usage;
use isochrone_pgwire::face::{Outcome, TxnStatus};
use isochrone_plan::Shown;
use isochrone_sched::Wait;
use isochrone_sched::tally::{StatementCounts, StatementKey, Tally};
use isochrone_syntax::fingerprint::Fingerprint;
use isochrone_types::{Datum, Error, SqlState};

use super::engine::Planned;
use super::plans::CACHED_TEXT_BYTES_MAX;
use super::portal::{Portal, PortalState};
use super::{Prepared, Session};

/// The text of a plan is cut after so many bytes. A plan with more operators, or with larger constants, has
/// none.
const PLAN_BYTES_MAX: usize = 4 << 10;
const PLAN_NODES_MAX: usize = 500;
const PLAN_EXTRA_BYTES_MAX: usize = 1 << 20;

/// The client's statement that runs.
#[derive(Default)]
pub(super) struct Observed {
    /// `None` between statements.
    pub text: Option<Arc<str>>,
    began_ns: u64,
    /// What the session had waited before it.
    waited_ns: [u64; Wait::ALL.len()],
    /// That of an EXECUTE is the one that it names.
    pub prepared: Option<Arc<Prepared>>,
    pub plan: Option<Arc<Planned>>,
    /// Only while they may be logged.
    pub params: Option<Arc<[Datum]>>,
    rows_max: usize,
    /// It goes on with a portal that was suspended.
    pub is_resumed: bool,
    /// The current role when it began.
    role: u32,
    pub retries: u64,
    /// Its present attempt is an edit.
    pub is_edit: bool,
    span: Option<Span>,
    /// The `traceparent` in a comment of the last message.
    commented: Option<(Context, bool)>,
    /// Whether `log_transaction_sample_rate` has chosen its transaction.
    pub is_sampled: bool,
    /// The error that the client gets next has been offered to the log.
    pub has_logged_error: bool,
}

/// What a statement has cost.
pub(super) struct Cost {
    pub ms: f64,
    pub rows: u64,
    pub rows_read: u64,
    pub temp_bytes: u64,
    /// By [`Wait`].
    pub waited_ns: [u64; Wait::ALL.len()],
}

impl Observed {
    pub fn trace(&self) -> Option<Context> {
        self.span.as_ref().map(|span| span.0.context)
    }

    /// Notes the context that sqlcommenter puts into a message.
    #[inline]
    pub fn read_comment(&mut self, sql: &str) {
        if trace::EXPORTER.get().is_some() {
            self.commented = sql
                .rsplit_once("traceparent='")
                .and_then(|(_, rest)| Context::parse(rest.split_once('\'')?.0));
        }
    }

    pub fn fingerprint(&self, text: &str) -> Cow<'_, Fingerprint> {
        match &self.prepared {
            Some(prepared) => {
                Cow::Borrowed(prepared.fingerprint.get_or_init(|| Fingerprint::of(&prepared.text)))
            }
            None => Cow::Owned(Fingerprint::of(text)),
        }
    }
}

/// The number at the end of a command tag.
fn rows_in(tag: &str) -> u64 {
    tag.bytes().fold(0, |rows, c| if c.is_ascii_digit() { rows * 10 + u64::from(c - b'0') } else { 0 })
}

impl Session {
    /// True with this probability.
    pub(super) fn samples(&self, rate: f64) -> bool {
        rate > 0.0 && self.db.env().random.next_u64() as f64 <= rate * u64::MAX as f64
    }

    pub(super) fn observe_start(&mut self, text: &Arc<str>) {
        let observed = &mut self.observed;
        (observed.text, observed.prepared) = (Some(text.clone()), None);
        (observed.began_ns, observed.retries) = (self.db.env().clock.monotonic_ns(), 0);
        (observed.role, observed.is_resumed) = (self.settings.role(), false);
        self.activity.read_waits(&mut observed.waited_ns);
        if trace::EXPORTER.get().is_some() {
            let logging = self.settings.logging();
            let (parent, is_sampled) = self.observed.commented.or(logging.trace_parent).unzip();
            if is_sampled.unwrap_or_else(|| self.samples(logging.trace_rate))
                && self.db.store().has_version(version::TRACES)
            {
                self.observed.span = Span::begin(parent, trace::Kind::Server, "");
            }
        }
    }

    /// The statement has been prepared, and is about to run.
    #[inline]
    pub(super) fn observe_portal(&mut self, portal: &Portal, rows_max: usize) {
        if self.observed.prepared.is_none() {
            (self.observed.prepared, self.observed.rows_max) = (Some(portal.prepared.clone()), rows_max);
            self.observed.is_resumed = !matches!(portal.state, PortalState::Start);
            if self.settings.logging().is_on {
                self.log_start(portal);
            }
        }
    }

    /// The statement has ended. `last`: an implicit transaction has ended with it.
    pub(super) fn observe_end(&mut self, result: Result<&Outcome, &Error>, last: bool) {
        let Some(text) = self.observed.text.take() else { return };
        let ns = self.db.env().clock.monotonic_ns().saturating_sub(self.observed.began_ns);
        let (tag, rows) = match result {
            Ok(Outcome::Complete(tag)) => (&**tag, rows_in(tag)),
            Ok(Outcome::Suspended) => ("", self.observed.rows_max as u64),
            _ => ("", 0),
        };
        let mut tally = self.activity.tally();
        if std::mem::take(&mut self.observed.is_edit)
            && let (Some(plan), Ok(_)) = (&self.observed.plan, result)
        {
            isochrone_exec::count_edit(&plan.kind, &mut tally);
        }
        let (rows_read, temp_bytes) =
            (std::mem::take(&mut tally.rows_read), std::mem::take(&mut tally.temp_bytes));
        let mut cost =
            Cost { ms: ns as f64 / 1e6, rows, rows_read, temp_bytes, waited_ns: Default::default() };
        self.activity.read_waits(&mut cost.waited_ns);
        cost.waited_ns.iter_mut().zip(&self.observed.waited_ns).for_each(|(now, before)| *now -= before);
        let totals = &mut tally.totals;
        totals.rows_read += rows_read;
        totals.active_us += ns / 1_000;
        totals.temp_bytes += temp_bytes;
        totals.spills += u64::from(temp_bytes > 0);
        totals.deadlocks += u64::from(result.is_err_and(|e| e.sqlstate == SqlState::DEADLOCK_DETECTED));
        if self.txn.is_none() && (self.block.status == TxnStatus::Idle || tag == "COMMIT") {
            match result.is_err() || tag == "ROLLBACK" {
                true => totals.rollbacks += 1,
                false => totals.commits += u64::from(last || tag == "COMMIT"),
            }
        }
        if self.settings.logging().counts_statements && !text.is_empty() && tag != "PREPARE" {
            self.count_call(&mut tally, &text, &cost, result.is_ok());
        }
        let is_full = tally.is_full();
        drop(tally);
        if is_full {
            usage::collect(&self.db, &self.activity);
        }
        match result {
            Err(error) => self.log_failure(error, &text),
            Ok(_) if self.settings.logging().is_on => self.log_end(&text, &cost),
            Ok(_) => {}
        }
        if let Some(span) = self.observed.span.take() {
            self.end_span(span, &text, &cost, result.err());
        }
        (self.observed.prepared, self.observed.plan, self.observed.params) = (None, None, None);
        self.observed.commented.take_if(|_| last || result.is_err());
    }

    fn count_call(&self, tally: &mut Tally, text: &str, cost: &Cost, has_succeeded: bool) {
        let fingerprint = self.observed.fingerprint(text);
        let key =
            StatementKey { query: fingerprint.id, role: self.observed.role, database: self.database.oid };
        let at = tally.statements.binary_search_by(|counts| counts.key.cmp(&key)).unwrap_or_else(|at| {
            let (text, plan_ms) = (fingerprint.text.clone(), self.db.sessions().usage.plan_ms(&key));
            tally.statement_bytes += size_of::<StatementCounts>() + text.len();
            tally
                .statements
                .insert(at, Box::new(StatementCounts { key, text, plan_ms, ..StatementCounts::default() }));
            at
        });
        let counts = &mut tally.statements[at];
        if has_succeeded && self.observed.is_resumed {
            counts.rows += cost.rows;
            counts.total_ms += cost.ms;
        } else if has_succeeded {
            counts.add_call(cost.ms, cost.rows);
        } else {
            counts.errors += 1;
            counts.error_ms += cost.ms;
        }
        counts.rows_read += cost.rows_read;
        counts.temp_bytes += cost.temp_bytes;
        counts.retries += self.observed.retries;
        for (sum, ns) in counts.waited_us.iter_mut().zip(&cost.waited_ns) {
            if *ns > 0 {
                *sum += ns / 1_000;
            }
        }
        // A new maximum becomes ever rarer, and with it the cost of the text.
        if cost.ms > counts.plan_ms
            && let Some(plan) = self.plan_text(text)
        {
            tally.statement_bytes += plan.len();
            (counts.plan, counts.plan_ms) = (Some(plan.into()), cost.ms);
        }
    }

    /// What EXPLAIN would say of the plan that has run, without its constants.
    pub(super) fn plan_text(&self, text: &str) -> Option<String> {
        let plan = &self.observed.plan.as_ref()?.plan;
        if text.len() > CACHED_TEXT_BYTES_MAX
            || plan.nodes > PLAN_NODES_MAX
            || plan.extra_bytes > PLAN_EXTRA_BYTES_MAX
        {
            return None;
        }
        let shown = Shown { costs: true, timing: false, verbose: false };
        let without_constants = |line: String| match line.split_once(": ") {
            Some((label, expression)) => format!("{label}: {}", Fingerprint::of(expression).text),
            None => line,
        };
        let lines = isochrone_plan::explained(plan, None, shown, self.settings.eval()).lines();
        let mut text = Vec::from_iter(lines.into_iter().map(without_constants)).join("\n");
        text.truncate(text.floor_char_boundary(PLAN_BYTES_MAX));
        Some(text)
    }

    fn end_span(&self, mut span: Span, text: &str, cost: &Cost, error: Option<&Error>) {
        let fingerprint = self.observed.fingerprint(text);
        span.0.name = isochrone_syntax::script::first_word(&fingerprint.text).to_ascii_uppercase();
        span.0.has_failed = error.is_some();
        span.0
            .attributes
            .extend(error.map(|error| ("db.response.status_code", error.sqlstate.code().into())));
        span.with("db.system.name", "postgresql")
            .with("db.namespace", &self.database.name)
            .with("db.query.text", &fingerprint.text)
            .with("isochrone.queryid", fingerprint.id)
            .with("isochrone.pid", self.pid)
            .with("isochrone.rows", cost.rows)
            .with("isochrone.rows_read", cost.rows_read)
            .with("isochrone.retries", self.observed.retries);
    }
}
