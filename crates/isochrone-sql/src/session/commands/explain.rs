//! EXPLAIN: its options, and the statement inside it.

use isochrone_plan::{Format, Shown};
use isochrone_syntax::ast::{self, Explain, Utility};
use isochrone_syntax::stack::Tree;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, Type};

use crate::session::execute::serialize::RowFormat;
use crate::session::utility::{is_on, query_of};
use crate::session::{Portal, Session};

/// What EXPLAIN is to do and to show.
pub(crate) struct ExplainOptions {
    pub analyze: bool,
    /// What to show of each node.
    pub shown: Shown,
    /// Whether to show the times of the whole statement, if that was said.
    pub summary: Option<bool>,
    /// Whether to show the memory of the plan.
    pub memory: bool,
    /// The format that rows are converted to before they are dropped.
    pub serialize: Option<RowFormat>,
    /// The statement's parameters get no values.
    is_generic: bool,
    /// Whether to show the changed settings of planning.
    settings: bool,
    /// `None` stands for lines of text.
    format: Option<Format>,
}

impl ExplainOptions {
    pub fn new(explain: &Explain) -> Result<ExplainOptions, Error> {
        let shown = Shown { costs: true, timing: true, verbose: false };
        let mut options = ExplainOptions {
            analyze: false,
            shown,
            summary: None,
            memory: false,
            serialize: None,
            is_generic: false,
            settings: false,
            format: None,
        };
        for option in &explain.options {
            match &*option.name {
                "analyze" => options.analyze = is_on(option)?,
                "costs" => options.shown.costs = is_on(option)?,
                "timing" => options.shown.timing = is_on(option)?,
                "verbose" => options.shown.verbose = is_on(option)?,
                "summary" => options.summary = Some(is_on(option)?),
                "settings" => options.settings = is_on(option)?,
                "memory" => options.memory = is_on(option)?,
                "serialize" => options.serialize = row_format(option.value.as_deref())?,
                "generic_plan" => options.is_generic = is_on(option)?,
                "buffers" | "wal" => _ = is_on(option)?,
                "format" => options.format = format(option.value.as_deref())?,
                name => return Err(Error::syntax(format!("unrecognized EXPLAIN option \"{name}\""))),
            }
        }
        if options.serialize.is_some() && !options.analyze {
            return Err(Error::invalid_parameter("EXPLAIN option SERIALIZE requires ANALYZE"));
        } else if options.is_generic && options.analyze {
            return Err(Error::invalid_parameter(
                "EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together",
            ));
        }
        Ok(options)
    }

    /// Whether the times of the whole statement are shown.
    pub fn has_summary(&self) -> bool {
        self.summary.unwrap_or(self.analyze)
    }

    /// The type of the one column.
    pub fn ty(&self) -> Type {
        if self.format == Some(Format::Json) { Type::Json } else { Type::Text }
    }
}

/// Is it an EXPLAIN (GENERIC_PLAN)? Its parameters need no values.
pub(crate) fn is_generic(statement: &Utility) -> bool {
    matches!(statement, Utility::Explain(explain) if ExplainOptions::new(explain).is_ok_and(|o| o.is_generic))
}

fn row_format(name: Option<&str>) -> Result<Option<RowFormat>, Error> {
    match name.unwrap_or("text") {
        "none" | "off" => Ok(None),
        "text" => Ok(Some(RowFormat::Text)),
        "binary" => Ok(Some(RowFormat::Binary)),
        name => Err(Error::invalid_parameter(format!(
            "unrecognized value for EXPLAIN option \"serialize\": \"{name}\""
        ))),
    }
}

fn format(name: Option<&str>) -> Result<Option<Format>, Error> {
    match &*name.ok_or_else(|| Error::syntax("format requires a parameter"))?.to_ascii_lowercase() {
        "text" => Ok(None),
        "json" => Ok(Some(Format::Json)),
        "yaml" => Ok(Some(Format::Yaml)),
        "xml" => Ok(Some(Format::Xml)),
        name => Err(Error::invalid_parameter(format!("unrecognized EXPLAIN format \"{name}\""))),
    }
}

pub(crate) async fn run(
    session: &mut Session,
    tree: &Tree<Utility>,
    statement: &Explain,
    outer: &Portal,
    last: bool,
) -> Result<Vec<Vec<Datum>>, Error> {
    let began_ns = session.ctx.monotonic_ns();
    let (explain, text) = (&ExplainOptions::new(statement)?, &outer.prepared.text);
    let unplanned = || Error::unsupported("EXPLAIN of this statement");
    let (prepared, params) = if let ast::Statement::Utility(inner) = &statement.statement
        && let Utility::Execute(execute) = &**inner
    {
        let portal = session.bind_execute(tree, execute, text).await?;
        (portal.prepared, portal.params.to_vec())
    } else {
        let query = query_of(tree, tree)?.ok_or_else(unplanned)?;
        let params = if explain.is_generic { Vec::new() } else { outer.params.to_vec() };
        (session.prepare_inner(query, text, outer.parameter_types())?, params)
    };
    if prepared.plan.is_none() {
        return Err(unplanned());
    }
    let mut told = Box::pin(session.explain_plan(&prepared, explain, params, began_ns)).await?;
    told.settings = explain.settings.then(|| session.settings.explained());
    // The commit belongs to what the statement costs, and so does its wait for the clock (R24): they come before the answer.
    let (waits, writes) =
        session.txn.active().map_or((None, false), |t| (t.waits.clone(), t.kv.buffered_bytes() > 0));
    if (writes && explain.has_summary() || waits.is_some())
        && explain.analyze
        && last
        && session.txn.is_implicit()
    {
        let began_ns = session.ctx.monotonic_ns();
        session.commit().await?;
        if writes && explain.has_summary() {
            told.time("Commit Time", session.ctx.monotonic_ns().saturating_sub(began_ns) as f64 / 1e6);
        }
        if let Some(waits) = waits {
            told.time("Commit Wait", waits.commit_us() as f64 / 1e3);
        }
    }
    let texts = explain.format.map_or_else(|| told.lines(), |format| vec![told.document(format)]);
    texts.iter().map(|text| Ok(vec![parse_text(&explain.ty(), text, session.settings.eval())?])).collect()
}
