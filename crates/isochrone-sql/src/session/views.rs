//! Statements on views, from their tokens, and the filling of materialized views.
//!
//! A fill is an INSERT of the view's query, in the transaction that holds the catalog's lock: no DDL and no other
//! refresh runs meanwhile. Its rows count against the transaction's memory (53200).

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::descriptor::{TableDescriptor, ViewDescriptor};
use isochrone_catalog::settings::parse_bool;
use isochrone_catalog::{Names, SessionView, permissions};
use isochrone_ddl::view::{ViewAction, ViewStatement};
use isochrone_ddl::{AlterRelation, RelationChange, TableChange};
use isochrone_exec::HostSession;
use isochrone_syntax::compile::check_list;
use isochrone_syntax::name::Name;
use isochrone_syntax::{IDENTIFIER_BYTES_MAX, quoted};
use isochrone_types::Error;
use sqlparser::tokenizer::Token;

use super::engine::{Planned, REPLANS_MAX, Ran, make_plan, too_many_replans};
use super::run::{Job, Made};
use super::utility::{self, Statement, Tokens};
use super::{Session, cursor};

/// `None`: it is no statement on a view.
pub(super) fn parse(text: &str) -> Result<Option<Statement>, Error> {
    let t = &mut Tokens::new(text)?;
    let verb = t.ident()?;
    let replace = verb == "create" && t.eat(&["or", "replace"]);
    let _ = t.eat(&["local"]) || t.eat(&["global"]);
    let temporary = verb == "create" && (t.eat(&["temp"]) || t.eat(&["temporary"]));
    let recursive = verb == "create" && t.eat(&["recursive"]);
    let materialized = !replace && !recursive && !temporary && t.eat(&["materialized"]);
    if !t.eat(&["view"]) {
        return Ok(None);
    }

    let statement = match verb.as_str() {
        "create" => create(t, text, replace, temporary, recursive, materialized)?,
        "alter" => alter(t, materialized)?,
        "refresh" if materialized => {
            let (concurrently, name) = (t.eat(&["concurrently"]), name(t)?);
            let unpopulated = !t.eat(&["with", "data"]) && !concurrently && t.eat(&["with", "no", "data"]);
            view("REFRESH MATERIALIZED VIEW", name, false, ViewAction::Refresh { concurrently, unpopulated })
        }
        _ => return utility::parse_full(text).map(Some),
    };
    t.end().map(|()| Some(statement))
}

fn view(tag: &'static str, name: Name, conditional: bool, action: ViewAction) -> Statement {
    Statement::View(Box::new(ViewStatement { tag, name, conditional, action }))
}

fn cut(mut name: String) -> String {
    name.truncate((0..=IDENTIFIER_BYTES_MAX).rfind(|at| name.is_char_boundary(*at)).unwrap_or(0));
    name
}

fn name(t: &mut Tokens) -> Result<Name, Error> {
    t.name().map(|name| Name { name: cut(name.name), ..name })
}

/// `(item, ..)`
fn list<T>(t: &mut Tokens, item: impl Fn(&mut Tokens) -> Result<T, Error>) -> Result<Vec<T>, Error> {
    t.expect_token(&Token::LParen)?;
    let mut items = vec![item(t)?];
    while t.eat_token(&Token::Comma) {
        items.push(item(t)?);
        check_list(items.len())?;
    }
    t.expect_token(&Token::RParen).map(|()| items)
}

/// `name [= value]`
fn option(t: &mut Tokens) -> Result<(String, String), Error> {
    let name = t.name()?.to_string();
    if !t.eat_token(&Token::Eq) {
        return Ok((name, "true".to_owned()));
    }
    let value = t.string().or_else(|| t.next().map(|token| token.to_string()));
    Ok((name, value.ok_or_else(|| t.unexpected())?.to_lowercase()))
}

/// The options of a plain view as they are stored; 22023 for others.
fn checked(options: Vec<(String, String)>) -> Result<Vec<(String, String)>, Error> {
    let mut out: Vec<(String, String)> = Vec::new();
    for (name, value) in options {
        let value = match name.as_str() {
            _ if out.iter().any(|(n, _)| *n == name) => {
                return Err(Error::invalid_parameter(format!(
                    "parameter \"{name}\" specified more than once"
                )));
            }
            "check_option" => Some(value).filter(|v| v == "local" || v == "cascaded"),
            "security_barrier" | "security_invoker" => parse_bool(&value).map(|on| on.to_string()),
            _ => return Err(Error::invalid_parameter(format!("unrecognized parameter \"{name}\""))),
        };
        let value =
            value.ok_or_else(|| Error::invalid_parameter(format!("invalid value for option \"{name}\"")))?;
        out.push((name, value));
    }
    Ok(out)
}

fn create(
    t: &mut Tokens,
    text: &str,
    replace: bool,
    temporary: bool,
    recursive: bool,
    materialized: bool,
) -> Result<Statement, Error> {
    let conditional = materialized && t.eat(&["if", "not", "exists"]);
    let name = name(t)?;
    let columns = if recursive || t.peek() == Some(&Token::LParen) {
        list(t, |t| t.ident().map(cut))?
    } else {
        Vec::new()
    };
    let _ = materialized && t.eat(&["using", "heap"]);
    let mut options = if t.eat(&["with"]) { list(t, option)? } else { Vec::new() };
    t.expect(&["as"])?;
    let start = t.byte(t.position_now());
    t.next().ok_or_else(|| t.unexpected())?;
    // The query ends with the text, or before one of these.
    let endings: &[&[&str]] = match materialized {
        true => &[&["with", "data"], &["with", "no", "data"]],
        false => &[
            &["with", "check", "option"],
            &["with", "cascaded", "check", "option"],
            &["with", "local", "check", "option"],
        ],
    };
    let (end, ending) = loop {
        let (at, ending) = (t.position_now(), endings.iter().find(|words| t.eat(words)));
        if t.next().is_none() {
            break (t.end_before(at), ending.map(|words| words[1]));
        }
    };
    if materialized {
        // Storage parameters have nothing to tune.
        options.clear();
    } else if let Some(word) = ending {
        options.push(("check_option".to_owned(), if word == "local" { word } else { "cascaded" }.to_owned()));
    }
    let mut query = text[start..end].to_owned();
    if recursive {
        // The standard defines it as this query.
        let (name, columns) =
            (quoted(&name.name), columns.iter().map(|c| quoted(c)).collect::<Vec<_>>().join(", "));
        query = format!("WITH RECURSIVE {name} ({columns}) AS ({query}) SELECT {columns} FROM {name}");
    }
    let definition = ViewDescriptor {
        query,
        materialized,
        unpopulated: ending == Some("no"),
        options: checked(options)?,
        ..ViewDescriptor::default()
    };
    let tag = if materialized { "CREATE MATERIALIZED VIEW" } else { "CREATE VIEW" };
    Ok(view(tag, name, conditional, ViewAction::Create { replace, temporary, columns, view: definition }))
}

fn alter(t: &mut Tokens, materialized: bool) -> Result<Statement, Error> {
    let (if_exists, name) = (t.eat(&["if", "exists"]), name(t)?);
    let change = if t.eat(&["set", "schema"]) {
        RelationChange::Schema(t.ident()?)
    } else if !materialized && t.eat(&["set"]) {
        return Ok(view(
            "ALTER VIEW",
            name,
            if_exists,
            ViewAction::Options(checked(list(t, option)?)?, false),
        ));
    } else if !materialized && t.eat(&["reset"]) {
        return Ok(view("ALTER VIEW", name, if_exists, ViewAction::Options(list(t, option)?, true)));
    } else {
        RelationChange::Table(vec![TableChange::ForParser(t.rest()?)])
    };
    let kind = if materialized { "MATERIALIZED VIEW" } else { "VIEW" };
    Ok(Statement::AlterRelation(Box::new(AlterRelation { kind, if_exists, name, change })))
}

impl Session {
    /// Gives the command tag.
    pub(super) async fn run_view(&mut self, statement: &ViewStatement) -> Result<String, Error> {
        let Made::Table(Some(table)) = self.with_ddl(Job::View(statement)).await? else {
            return Ok(statement.tag.to_owned());
        };
        // Its query is its owner's code, whoever refreshes it.
        let (role, settings, before) = (self.settings.role(), self.settings.mark(), self.leftovers());
        self.act_as_owner(table.oid);
        let is_other = role != self.settings.role();
        let filled = self.fill_view(statement, table).await;
        self.shared.take_changes();
        self.settings.restore(&settings);
        self.settings_changed();
        if is_other && self.leftovers() != before {
            self.close_statements();
            return Err(permissions::denied(
                "the query of another role's materialized view cannot leave anything in the session",
            ));
        }
        filled
    }

    async fn fill_view(
        &mut self,
        statement: &ViewStatement,
        mut table: TableDescriptor,
    ) -> Result<String, Error> {
        let options = vec![("security_invoker".to_owned(), "true".to_owned())];
        // For these two statements it is a table, and its query a plain view under a name that no user can give.
        let view = table
            .view
            .take()
            .map(|v| Arc::new(ViewDescriptor { materialized: false, options, ..ViewDescriptor::clone(&v) }));
        let query = TableDescriptor {
            oid: 0,
            schema: "pg_refresh".to_owned(),
            name: table.name.clone(),
            columns: table.columns.clone(),
            view,
            ..TableDescriptor::default()
        };
        let statements = [
            format!("DELETE FROM {}", table.sql_name()),
            format!("INSERT INTO {} SELECT * FROM {}", table.sql_name(), query.sql_name()),
        ];
        let mut tag = statement.tag.to_owned();
        for sql in &statements {
            let planned = self.lock_refresh(sql, [&table, &query]).await?;
            self.admit(&planned, false).await?;
            let ran = self.run_whole(&planned, Vec::new(), &mut cursor::Rows::default()).await?;
            if let (Ran::Complete(done), ViewAction::Create { .. }) = (ran, &statement.action) {
                tag = done.replace("INSERT 0", "SELECT");
            }
        }
        Ok(tag)
    }

    /// SE1 for a statement that fills a materialized view, in a catalog with these two relations.
    async fn lock_refresh(
        &mut self,
        sql: &str,
        stand_ins: [&TableDescriptor; 2],
    ) -> Result<Arc<Planned>, Error> {
        for _ in 0..REPLANS_MAX {
            let (stamp, mut catalog) = (self.stamp(), self.snapshot().edit());
            stand_ins.iter().for_each(|&table| catalog.put_table(table.clone(), Timestamp::MIN));
            let catalog =
                SessionView::new(Names { snapshot: Arc::new(catalog), ..self.names() }, self.shared.clone());
            let parsed =
                isochrone_syntax::parse::parse(sql)?.pop().ok_or_else(|| Error::internal("no statement"))?;
            let planned = make_plan(&parsed.statement, sql, &catalog, &[], &[], self.settings.eval())?;
            self.lock_nested(&planned).await?;
            if self.stamp() == stamp {
                return Ok(planned);
            }
        }
        Err(too_many_replans())
    }
}
