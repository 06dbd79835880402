//! What a session reports. It measures each statement of its client for the statistics, the log and the
//! trace, writes the audit log, and queues notices.

mod audit;
pub(crate) mod logging;
pub(crate) mod notices;
mod redact;

use std::borrow::Cow;
use std::sync::Arc;

use isochrone_base::trace::{self, Context, Span};
use isochrone_base::version;
use isochrone_catalog::settings::Settings;
use isochrone_gateway::usage;
use isochrone_pgwire::face::Outcome;
use isochrone_plan::Shown;
use isochrone_sched::Wait;
use isochrone_sched::tally::{StatementCounts, StatementKey, Tally};
use isochrone_syntax::fingerprint::Fingerprint;
use isochrone_types::output::Notice;
use isochrone_types::{Datum, Error, SqlState};

use self::notices::Notices;
use super::context::SessionContext;
use super::plan::cache::CACHED_TEXT_BYTES_MAX;
use super::portal::PortalState;
use super::prepared::Statements;
use super::settings::SessionSettings;
use super::transaction::Transaction;
use super::{Planned, Portal, Prepared};

/// The text of a plan is cut after so many bytes. A plan with more operators, or with larger constants, has
/// none.
const PLAN_BYTES_MAX: usize = 4 << 10;
const PLAN_NODES_MAX: usize = 500;
const PLAN_EXTRA_BYTES_MAX: usize = 1 << 20;

/// See the module.
pub(crate) struct Reporter {
    ctx: Arc<SessionContext>,
    pub notices: Notices,
    /// When the client logged in, if it came over the network.
    connected_ns: Option<u64>,
    observed: Observed,
}

/// The client's statement that runs.
#[derive(Default)]
struct Observed {
    /// `None` between statements.
    text: Option<Arc<str>>,
    began_ns: u64,
    /// What the session had waited before it.
    waited_ns: [u64; Wait::ALL.len()],
    /// That of an EXECUTE is the one that it names.
    prepared: Option<Arc<Prepared>>,
    plan: Option<Arc<Planned>>,
    /// Only while they may be logged.
    params: Option<Arc<[Datum]>>,
    rows_max: usize,
    /// It goes on with a portal that was suspended.
    is_resumed: bool,
    /// The current role when it began.
    role: u32,
    retries: u64,
    /// Its present attempt is an edit.
    is_edit: bool,
    span: Option<Span>,
    /// The `traceparent` in a comment of the last message.
    commented: Option<(Context, bool)>,
    /// Whether `log_transaction_sample_rate` has chosen its transaction.
    is_sampled: bool,
    /// The error that the client gets next has been offered to the log.
    has_logged_error: bool,
    /// It is in the audit log.
    is_audited: bool,
}

/// What a statement has cost.
struct Cost {
    ms: f64,
    rows: u64,
    rows_read: u64,
    temp_bytes: u64,
    /// By [`Wait`].
    waited_ns: [u64; Wait::ALL.len()],
}

/// The number at the end of a command tag.
fn rows_in(tag: &str) -> u64 {
    tag.bytes().fold(0, |rows, c| if c.is_ascii_digit() { rows * 10 + u64::from(c - b'0') } else { 0 })
}

impl Reporter {
    pub fn new(ctx: Arc<SessionContext>) -> Reporter {
        Reporter { ctx, notices: Notices::default(), connected_ns: None, observed: Observed::default() }
    }

    /// Sends a warning to the client, and offers it to the log.
    pub fn warn(&mut self, settings: &SessionSettings, sqlstate: SqlState, message: &str) {
        let text = self.observed.text.as_deref().unwrap_or("");
        self.log_report(settings, "WARNING", &Error::new(sqlstate, message), text);
        self.notices.push(Notice::new("WARNING", sqlstate.code(), message.to_string()));
    }

    /// Sends a notice that is not logged.
    pub fn inform(&mut self, severity: &'static str, message: String) {
        self.notices.push(Notice::new(severity, "00000", message));
    }

    /// The statement is an EXECUTE of this one.
    pub fn note_executed(&mut self, prepared: &Arc<Prepared>) {
        self.observed.prepared = Some(prepared.clone());
    }

    #[inline]
    pub fn note_plan(&mut self, plan: &Arc<Planned>) {
        self.observed.plan = Some(plan.clone());
    }

    /// The present attempt is a single-row write at the leader.
    pub fn note_edit(&mut self) {
        self.observed.is_edit = true;
    }

    pub fn note_retry(&mut self) {
        self.observed.retries += 1;
        self.observed.is_edit = false;
    }

    pub fn trace(&self) -> Option<Context> {
        self.observed.span.as_ref().map(|span| span.0.context)
    }

    /// Notes the context that sqlcommenter puts into a message.
    #[inline]
    pub fn read_comment(&mut self, sql: &str) {
        if trace::EXPORTER.get().is_some() {
            self.observed.commented = sql
                .rsplit_once("traceparent='")
                .and_then(|(_, rest)| Context::parse(rest.split_once('\'')?.0));
        }
    }

    fn fingerprint(&self, text: &str) -> Cow<'_, Fingerprint> {
        match &self.observed.prepared {
            Some(prepared) => {
                Cow::Borrowed(prepared.fingerprint.get_or_init(|| Fingerprint::of(&prepared.text)))
            }
            None => Cow::Owned(Fingerprint::of(text)),
        }
    }

    /// RAISE below the level of an error.
    pub fn raise_notice(&mut self, settings: &SessionSettings, severity: &'static str, fields: Error) {
        self.log_report(settings, severity, &fields, self.observed.text.as_deref().unwrap_or(""));
        if settings.sends(severity) {
            self.notices.raise(severity, fields);
        }
    }

    /// True with this probability.
    fn samples(&self, rate: f64) -> bool {
        rate > 0.0 && self.ctx.db.env().random.next_u64() as f64 <= rate * u64::MAX as f64
    }

    pub fn observe_start(&mut self, settings: &Settings, text: &Arc<str>) {
        let observed = &mut self.observed;
        (observed.text, observed.prepared) = (Some(text.clone()), None);
        (observed.began_ns, observed.retries) = (self.ctx.monotonic_ns(), 0);
        (observed.role, observed.is_resumed) = (settings.role(), false);
        self.ctx.activity.read_waits(&mut observed.waited_ns);
        if trace::EXPORTER.get().is_some() {
            let logging = settings.logging();
            let (parent, is_sampled) = self.observed.commented.or(logging.trace_parent).unzip();
            if is_sampled.unwrap_or_else(|| self.samples(logging.trace_rate))
                && self.ctx.db.store().has_version(version::TRACES)
            {
                self.observed.span = Span::begin(parent, trace::Kind::Server, "");
            }
        }
    }

    /// The statement has been prepared, and is about to run.
    #[inline]
    pub fn observe_portal(
        &mut self,
        settings: &SessionSettings,
        txn: &Transaction,
        statements: &Statements,
        portal: &Portal,
        rows_max: usize,
    ) {
        if self.observed.prepared.is_none() {
            (self.observed.prepared, self.observed.rows_max) = (Some(portal.prepared.clone()), rows_max);
            self.observed.is_resumed = !matches!(portal.state, PortalState::Start);
            if settings.logging().is_on {
                self.log_start(settings, txn, statements, portal);
            }
        }
    }

    /// The statement has ended. `last`: an implicit transaction has ended with it.
    pub fn observe_end(
        &mut self,
        settings: &SessionSettings,
        txn: &Transaction,
        result: Result<&Outcome, &Error>,
        last: bool,
    ) {
        let Some(text) = self.observed.text.take() else { return };
        let ns = self.ctx.monotonic_ns().saturating_sub(self.observed.began_ns);
        let (tag, rows) = match result {
            Ok(Outcome::Complete(tag)) => (&**tag, rows_in(tag)),
            Ok(Outcome::Suspended) => ("", self.observed.rows_max as u64),
            _ => ("", 0),
        };
        let mut tally = self.ctx.activity.tally();
        if std::mem::take(&mut self.observed.is_edit)
            && let (Some(plan), Ok(_)) = (&self.observed.plan, result)
        {
            isochrone_exec::count_edit(&plan.kind, &mut tally);
        }
        let (rows_read, temp_bytes) =
            (std::mem::take(&mut tally.rows_read), std::mem::take(&mut tally.temp_bytes));
        let mut cost =
            Cost { ms: ns as f64 / 1e6, rows, rows_read, temp_bytes, waited_ns: Default::default() };
        self.ctx.activity.read_waits(&mut cost.waited_ns);
        cost.waited_ns.iter_mut().zip(&self.observed.waited_ns).for_each(|(now, before)| *now -= before);
        let totals = &mut tally.totals;
        totals.rows_read += rows_read;
        totals.active_us += ns / 1_000;
        totals.temp_bytes += temp_bytes;
        totals.spills += u64::from(temp_bytes > 0);
        totals.deadlocks += u64::from(result.is_err_and(|e| e.sqlstate == SqlState::DEADLOCK_DETECTED));
        if !txn.has_begun() && (txn.is_implicit() || tag == "COMMIT") {
            match result.is_err() || tag == "ROLLBACK" {
                true => totals.rollbacks += 1,
                false => totals.commits += u64::from(last || tag == "COMMIT"),
            }
        }
        if settings.logging().counts_statements && !text.is_empty() && tag != "PREPARE" {
            self.count_call(settings, &mut tally, &text, &cost, result.is_ok());
        }
        let is_full = tally.is_full();
        drop(tally);
        if is_full {
            usage::collect(&self.ctx.db, &self.ctx.activity);
        }
        match result {
            Err(error) => self.log_failure(settings, error, &text),
            Ok(_) if settings.logging().is_on => self.log_end(settings, &text, &cost),
            Ok(_) => {}
        }
        if let Some(span) = self.observed.span.take() {
            self.end_span(span, &text, &cost, result.err());
        }
        (self.observed.prepared, self.observed.plan, self.observed.params) = (None, None, None);
        self.observed.commented.take_if(|_| last || result.is_err());
    }

    fn count_call(
        &self,
        settings: &Settings,
        tally: &mut Tally,
        text: &str,
        cost: &Cost,
        has_succeeded: bool,
    ) {
        let fingerprint = self.fingerprint(text);
        let key =
            StatementKey { query: fingerprint.id, role: self.observed.role, database: self.ctx.database.oid };
        let at = tally.statements.binary_search_by(|counts| counts.key.cmp(&key)).unwrap_or_else(|at| {
            let (text, plan_ms) = (fingerprint.text.clone(), self.ctx.db.sessions().usage.plan_ms(&key));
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
            && let Some(plan) = self.plan_text(settings, text)
        {
            tally.statement_bytes += plan.len();
            (counts.plan, counts.plan_ms) = (Some(plan.into()), cost.ms);
        }
    }

    /// What EXPLAIN would say of the plan that has run, without its constants.
    fn plan_text(&self, settings: &Settings, text: &str) -> Option<String> {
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
        let lines = isochrone_plan::explained(plan, None, shown, settings.eval()).lines();
        let mut text = Vec::from_iter(lines.into_iter().map(without_constants)).join("\n");
        text.truncate(text.floor_char_boundary(PLAN_BYTES_MAX));
        Some(text)
    }

    fn end_span(&self, mut span: Span, text: &str, cost: &Cost, error: Option<&Error>) {
        let fingerprint = self.fingerprint(text);
        span.0.name = isochrone_syntax::script::first_word(&fingerprint.text).to_ascii_uppercase();
        span.0.has_failed = error.is_some();
        span.0
            .attributes
            .extend(error.map(|error| ("db.response.status_code", error.sqlstate.code().into())));
        span.with("db.system.name", "postgresql")
            .with("db.namespace", &self.ctx.database.name)
            .with("db.query.text", &fingerprint.text)
            .with("isochrone.queryid", fingerprint.id)
            .with("isochrone.pid", self.ctx.pid)
            .with("isochrone.rows", cost.rows)
            .with("isochrone.rows_read", cost.rows_read)
            .with("isochrone.retries", self.observed.retries);
    }
}
