//! PostgreSQL's logging settings: the lines that a session writes to the node's log.
//!
//! What a client has written stands only in quoted fields, so it cannot forge a line. Secrets are left out
//! as in the audit log ([`crate::session::report::redact`]).

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;

use isochrone_base::sync::lock;
use isochrone_catalog::settings::Settings;
use isochrone_sched::Wait;
use isochrone_syntax::ast::{self, Utility};
use isochrone_types::{Error, text};

use super::redact::redacted;
use super::{Cost, Reporter};
use crate::session::prepared::Statements;
use crate::session::settings::SessionSettings;
use crate::session::transaction::Transaction;
use crate::session::utility::Statement;
use crate::session::{Portal, Prepared};

/// A field is cut after so many bytes.
const FIELD_BYTES_MAX: usize = 16 << 10;
/// After so many errors and notices in a second, a gateway leaves out notices and repeated errors. The next
/// line says how many.
const REPORTS_MAX: u64 = 100;
/// Kinds of errors that it remembers within a second. With more, it forgets them and logs each once again.
const KINDS_MAX: usize = 4_096;

/// Logs a line with the session's pid, user and database. Operators' filters name its target.
macro_rules! log {
    ($reporter:expr, $settings:expr, $($rest:tt)*) => {
        tracing::info!(
            target: "isochrone_sql::session::logging",
            pid = $reporter.ctx.pid,
            user = $settings.info().session_user,
            database = &*$reporter.ctx.database.name,
            $($rest)*
        )
    };
}

/// Keeps a flood out of the log, without letting it hide another error.
#[derive(Default)]
pub(crate) struct ReportLimit(Mutex<Reports>);

#[derive(Default)]
struct Reports {
    second: u64,
    /// Those of this second.
    count: u64,
    /// The kinds of the errors that were logged in it.
    kinds: BTreeSet<u64>,
    /// Those since the last line.
    left_out: u64,
}

impl ReportLimit {
    /// `None` if this report is to be left out, and otherwise how many were before it. An error has a `kind`,
    /// which its repetitions share.
    fn admit(&self, now_ns: u64, kind: Option<u64>) -> Option<u64> {
        let (reports, second) = (&mut *lock(&self.0), now_ns / 1_000_000_000);
        if reports.second != second {
            *reports = Reports { second, left_out: reports.left_out, ..Reports::default() };
        } else if reports.kinds.len() >= KINDS_MAX {
            reports.kinds.clear();
        }
        reports.count += 1;
        let is_new = kind.is_some_and(|kind| reports.kinds.insert(kind));
        if is_new || reports.count <= REPORTS_MAX {
            return Some(std::mem::take(&mut reports.left_out));
        }
        reports.left_out += 1;
        None
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(FIELD_BYTES_MAX)]
}

impl Reporter {
    /// The parameters, each cut as this setting says.
    fn logged_parameters(&self, settings: &Settings, setting: &str) -> Option<String> {
        let (values, prepared) = self.observed.params.as_ref().zip(self.observed.prepared.as_ref())?;
        let bytes_max = settings.parameter_bytes(setting).map_or(FIELD_BYTES_MAX, |bytes| bytes as usize);
        let mut all = String::new();
        for (at, (value, ty)) in values.iter().zip(&prepared.params).enumerate() {
            if bytes_max == 0 || all.len() > FIELD_BYTES_MAX {
                break;
            }
            let shown = match text::try_to_text(value, ty, settings.eval()) {
                _ if value.is_null() => "NULL".to_owned(),
                Ok(text) if text.len() <= bytes_max => format!("'{text}'"),
                Ok(text) => format!("'{}...'", &text[..text.floor_char_boundary(bytes_max)]),
                Err(_) => "?".to_owned(),
            };
            all += &format!("{}${} = {shown}", if at > 0 { ", " } else { "" }, at + 1);
        }
        (!all.is_empty()).then(|| cut(&all).to_owned())
    }

    pub(super) fn log_start(
        &mut self,
        settings: &SessionSettings,
        txn: &Transaction,
        statements: &Statements,
        portal: &Portal,
    ) {
        let (Some(text), logging) = (&self.observed.text, settings.logging()) else { return };
        // Otherwise they are the constants of the text.
        self.observed.params = (*text == portal.prepared.text).then(|| portal.params.clone());
        if self.observed.is_resumed {
            return;
        }
        if txn.is_idle() {
            self.observed.is_sampled = self.samples(logging.transaction_rate);
        }
        if logging.replication && matches!(portal.prepared.utility(), Some(Utility::Replication(_))) {
            log!(self, settings, statement = cut(text), "replication command");
        } else if logging.statement_level > 0
            && logging.statement_level >= level_of(statements, &portal.prepared)
        {
            let parameters = self.logged_parameters(settings, "log_parameter_max_length");
            log!(self, settings, statement = cut(&redacted(text)), parameters, "statement");
        }
    }

    /// After a statement that has succeeded.
    pub(super) fn log_end(&self, settings: &SessionSettings, text: &str, cost: &Cost) {
        let (logging, &Cost { ms, rows, rows_read, temp_bytes, .. }) = (settings.logging(), cost);
        let exceeds = |limit: Option<u64>| limit.is_some_and(|limit| ms >= limit as f64);
        let has_text = exceeds(logging.min_duration_ms)
            || exceeds(logging.sample_duration_ms) && self.samples(logging.statement_rate)
            || self.observed.is_sampled;
        if has_text || logging.durations {
            let waits = Wait::ALL.iter().zip(cost.waited_ns).filter(|(_, ns)| *ns > 0);
            let waits = Vec::from_iter(
                waits.map(|(wait, ns)| format!("{} {:.3} ms", wait.names().1, ns as f64 / 1e6)),
            )
            .join(", ");
            let statement = has_text.then(|| cut(&redacted(text)).to_owned());
            let parameters =
                has_text.then(|| self.logged_parameters(settings, "log_parameter_max_length")).flatten();
            let (queryid, retries) = (self.fingerprint(text).id, self.observed.retries);
            log!(
                self,
                settings,
                queryid,
                rows,
                rows_read,
                retries,
                waits,
                statement,
                parameters,
                "duration: {ms:.3} ms"
            );
        }
        if temp_bytes > 0 && logging.temp_kib.is_some_and(|kib| temp_bytes >= kib << 10) {
            log!(self, settings, statement = cut(&redacted(text)), "temporary files: {temp_bytes} bytes");
        }
        if logging.plans
            && let Some(plan) = self.plan_text(settings, text)
        {
            log!(self, settings, statement = cut(&redacted(text)), plan, "plan");
        }
    }

    /// Equal for errors of one user with the same message, whose statements differ only in constants.
    fn kind_of(&self, error: &Error, text: &str) -> u64 {
        let statement = self.observed.text.as_ref().map(|_| self.fingerprint(text).id);
        let kind = (self.ctx.login, self.ctx.database.oid, error.sqlstate, cut(&error.message), statement);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(kind)
    }

    /// The error that ends a client's statement.
    pub fn log_failure(&mut self, settings: &SessionSettings, error: &Error, text: &str) {
        self.observed.has_logged_error = true;
        self.log_report(settings, "ERROR", error, text);
    }

    /// Every error passes here on its way to the client. Those of no statement, as of Bind, are logged now.
    pub fn log_sent_error(&mut self, settings: &SessionSettings, error: &Error) {
        if std::mem::take(&mut self.observed.has_logged_error) {
            return;
        }
        // Its message may quote a parameter.
        self.log_report(
            settings,
            "ERROR",
            &Error::new(error.sqlstate, "a message of the client was refused"),
            "",
        );
    }

    /// An error or a notice of this statement.
    pub(super) fn log_report(&self, settings: &SessionSettings, severity: &str, report: &Error, text: &str) {
        if self.connected_ns.is_none() || !settings.logs("log_min_messages", severity) {
            return;
        }
        let kind = (severity == "ERROR").then(|| self.kind_of(report, text));
        let Some(left_out) = self.ctx.frontend.reports.admit(self.ctx.monotonic_ns(), kind) else {
            return;
        };
        let (left_out, code) = ((left_out > 0).then_some(left_out), report.sqlstate.code());
        let has_text = !text.is_empty() && settings.logs("log_min_error_statement", severity);
        // A message can quote any value, and a text that does not parse may have its secret anywhere.
        if self.ctx.frontend.is_encrypted || crate::session::report::redact::may_hide(text) {
            let statement = has_text.then(|| match self.observed.text {
                Some(_) => self.fingerprint(text).text.to_string(),
                None => isochrone_syntax::script::first_word(text).to_string(),
            });
            return log!(
                self,
                settings,
                statement,
                left_out,
                "client {} {code}",
                severity.to_ascii_lowercase()
            );
        }
        let verbosity = settings.get_opt("log_error_verbosity");
        let is_terse = verbosity.as_deref() == Some("terse");
        let [detail, hint, context] =
            [report.detail.as_deref(), report.hint.as_deref(), report.context.as_deref()]
                .map(|field| field.filter(|_| !is_terse).map(cut));
        // It may list the values of the parameters.
        let detail = detail.filter(|_| verbosity.as_deref() == Some("verbose") || !text.contains('$'));
        let (statement, text) = (has_text.then(|| cut(text)), cut(&report.message));
        let (parameters, severity) = (
            self.logged_parameters(settings, "log_parameter_max_length_on_error"),
            severity.to_ascii_lowercase(),
        );
        log!(
            self,
            settings,
            text,
            detail,
            hint,
            context,
            statement,
            parameters,
            left_out,
            "client {severity} {code}"
        );
    }

    /// A client has logged in over the network. The errors of other sessions are their callers' to log.
    pub fn log_connection(&mut self, settings: &SessionSettings) {
        self.connected_ns = Some(self.ctx.monotonic_ns());
        if settings.is_turned_on("log_connections") {
            let entry = self.ctx.activity.entry();
            let (client, application, tls) =
                (entry.client.map(|a| a.to_string()), entry.application, entry.encrypted);
            log!(self, settings, client, application, tls, "connection authorized");
        }
    }

    pub fn log_disconnection(&self, settings: &SessionSettings) {
        if let Some(since) = self.connected_ns.filter(|_| settings.is_turned_on("log_disconnections")) {
            let seconds = self.ctx.monotonic_ns().saturating_sub(since) as f64 / 1e9;
            log!(self, settings, "disconnection after {seconds:.3} s");
        }
    }
}

/// The lowest `log_statement` that covers a statement: 1 for `ddl`, 2 for `mod`, 3 for `all`.
fn level_of(statements: &Statements, prepared: &Prepared) -> usize {
    let writes = |prepared: &Prepared| prepared.plan.as_ref().is_some_and(|p| p.plan.writes.is_some());
    match prepared.utility() {
        None if matches!(prepared.statement.as_deref(), Some(Statement::Ddl(_))) => 1,
        Some(
            Utility::Placement(_) | Utility::Backup(_) | Utility::Recovery(_) | Utility::Subscription(..),
        ) => 1,
        Some(Utility::Copy(copy)) if copy.from => 2,
        Some(Utility::Execute(execute)) if statements.get(&execute.name, false).is_ok_and(|p| writes(&p)) => {
            2
        }
        Some(Utility::Explain(explain))
            if let ast::Statement::Dml(dml) = &explain.statement
                && !matches!(dml, ast::Dml::Query(_)) =>
        {
            2
        }
        _ if writes(prepared) => 2,
        _ => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_errors_is_counted_rather_than_logged() {
        let limit = ReportLimit::default();
        assert_eq!((0..REPORTS_MAX + 7).filter_map(|_| limit.admit(5, Some(1))).count() as u64, REPORTS_MAX);
        assert_eq!(
            [limit.admit(3_000_000_000, Some(1)), limit.admit(3_000_000_001, None)],
            [Some(7), Some(0)]
        );
    }

    #[test]
    fn no_flood_hides_another_error() {
        let limit = ReportLimit::default();
        assert_eq!((0..REPORTS_MAX + 7).filter_map(|_| limit.admit(5, None)).count() as u64, REPORTS_MAX);
        assert_eq!([0, 0, 1].map(|kind| limit.admit(5, Some(kind))), [Some(7), None, Some(1)]);
        assert!((2..3 * KINDS_MAX as u64).all(|kind| limit.admit(5, Some(kind)).is_some()));
        assert!(lock(&limit.0).kinds.len() <= KINDS_MAX);
    }
}
