//! Statements that hold others: CREATE SCHEMA with its objects, CREATE TABLE AS EXECUTE, and CREATE TABLE with partitions.
//! The parts run in one transaction.
//!
//! Failure: 42601 for a part that cannot stand there, 42P15 for an object of another schema, 42809 for a prepared statement
//! that is no query.

use std::sync::Arc;

use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Outcome, RowSink};
use isochrone_syntax::name::Name;
use isochrone_syntax::{compile, quoted};
use isochrone_types::{Datum, Error, SqlState, Type};
use sqlparser::tokenizer::Token;

use super::Session;
use super::portal::{Portal, PortalState};
use super::utility::{Statement, Tokens};

/// What a schema can be made with, in the order in which it is made; GRANT comes last.
const ELEMENTS: [&str; 5] = ["sequence", "table", "view", "index", "trigger"];
/// More of them are 54000.
const ELEMENTS_MAX: usize = 1_000;

/// See the module. The parts are texts.
#[derive(Clone, Debug)]
pub enum Compound {
    /// The schema's name, the statement without its elements, and those.
    Schema(String, String, Vec<String>),
    /// What stands before and behind the EXECUTE, its name and its arguments.
    TableAs([String; 2], String, Vec<String>),
    /// The table's name, CREATE TABLE without PARTITION BY, and that clause.
    Partitioned(Name, String, String),
}

/// `None`: the CREATE statement is none of these.
pub(super) fn parse(text: &str) -> Result<Option<Compound>, Error> {
    let t = &mut Tokens::new(text)?;
    if t.eat(&["create", "schema"]) {
        return schema(t);
    }
    if !(1..4).any(|n| t.word_at(n).as_deref() == Some("table")) {
        return Ok(None);
    }
    if let Some(partitioned) = partitioned(t)? {
        return Ok(Some(partitioned));
    }
    t.rewind(0);
    while !t.eat(&["as"]) && t.next().is_some() {}
    let query = t.position_now();
    if !t.eat(&["execute"]) {
        return Ok(None);
    }
    let name = t.ident()?;
    let args = if t.peek() == Some(&Token::LParen) { t.bracketed()? } else { Vec::new() };
    let behind =
        if !t.eat(&["with", "data"]) && t.eat(&["with", "no", "data"]) { "WITH NO DATA" } else { "" };
    t.end()?;
    Ok(Some(Compound::TableAs([t.source(0..query), behind].map(str::to_owned), name, args)))
}

/// `CREATE TABLE name (..) PARTITION BY LIST (..) (PARTITION ..)`. PostgreSQL's form ends before the last bracket.
fn partitioned(t: &mut Tokens) -> Result<Option<Compound>, Error> {
    let mut temporary = false;
    while !t.eat(&["table"]) && t.peek().is_some() {
        temporary |= matches!(t.peek_word().as_deref(), Some("temp" | "temporary"));
        t.next();
    }
    let if_not_exists = t.eat(&["if", "not", "exists"]);
    let (Ok(name), Ok(_columns)) = (t.name(), t.bracketed()) else { return Ok(None) };
    let by = t.position_now();
    if !(t.eat(&["partition", "by", "list"]) && t.bracketed().is_ok() && t.peek() == Some(&Token::LParen)) {
        return Ok(None);
    }
    if if_not_exists || temporary {
        return Err(Error::unsupported("TEMPORARY or IF NOT EXISTS with partitions"));
    }
    t.bracketed()?;
    let end = t.position_now();
    let create = format!("{} {}", t.source(0..by), t.source(end..usize::MAX));
    Ok(Some(Compound::Partitioned(name, create, t.source(by..end).to_owned())))
}

/// Goes to the next CREATE or GRANT that begins a statement, or to the end.
fn skip_element(t: &mut Tokens) {
    while !matches!(t.peek_word().as_deref(), Some("create" | "grant")) {
        compile::step();
        // Behind these the words are privileges or names.
        let _ =
            t.eat(&["with"]) || t.eat(&["as"]) || t.eat_token(&Token::Comma) || t.eat_token(&Token::Period);
        if t.next().is_none() {
            break;
        }
    }
}

fn schema(t: &mut Tokens) -> Result<Option<Compound>, Error> {
    let (if_not_exists, _) = (t.eat(&["if", "not", "exists"]), t.eat(&["authorization"]));
    let name = t.ident()?;
    skip_element(t);
    let (head, mut elements) = (t.source(0..t.position_now()).to_owned(), Vec::new());
    while t.peek().is_some() {
        if if_not_exists {
            return Err(Error::unsupported("CREATE SCHEMA IF NOT EXISTS with schema elements"));
        }
        if elements.len() == ELEMENTS_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("CREATE SCHEMA can have at most {ELEMENTS_MAX} elements"),
            ));
        }
        let from = t.position_now();
        let rank = if t.eat(&["grant", "create"]) || t.eat(&["grant"]) {
            ELEMENTS.len()
        } else {
            element(t, &name)?
        };
        skip_element(t);
        elements.push((rank, t.source(from..t.position_now()).to_owned()));
    }
    elements.sort_by_key(|element| element.0);
    Ok((!elements.is_empty())
        .then(|| Compound::Schema(name, head, elements.into_iter().map(|e| e.1).collect())))
}

/// Reads a CREATE up to the name of its relation. Gives its place in [`ELEMENTS`].
fn element(t: &mut Tokens, schema: &str) -> Result<usize, Error> {
    for word in ["create", "or", "replace", "unique", "unlogged", "recursive", "constraint"] {
        t.eat(&[word]);
    }
    let rank = ELEMENTS.iter().position(|word| t.eat(&[word])).ok_or_else(|| t.unexpected())?;
    t.eat(&["if", "not", "exists"]);
    while matches!(ELEMENTS[rank], "index" | "trigger") && !t.eat(&["on"]) && t.next().is_some() {}
    match t.name()?.schema {
        Some(other) if other != schema => Err(Error::new(
            SqlState::INVALID_SCHEMA_DEFINITION,
            format!("CREATE specifies a schema ({other}) different from the one being created ({schema})"),
        )),
        _ => Ok(rank),
    }
}

impl Session {
    pub(super) fn run_compound<'a>(
        &'a mut self,
        compound: &'a Compound,
        sink: &'a mut dyn RowSink,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            match compound {
                Compound::Schema(name, head, elements) => {
                    let mut outcome = self.run_part(head, &[], Vec::new(), sink).await;
                    if outcome.is_ok() && !self.names().has_schema(name) {
                        return Err(Error::unsupported("elements in a schema that is named by CURRENT_USER"));
                    }
                    let path = self.settings.get("search_path")?;
                    self.set_to(
                        "search_path",
                        Some(format!("{}, {path}", quoted(name)).trim_end_matches(", ")),
                        true,
                    )?;
                    for element in elements {
                        if outcome.is_ok() {
                            outcome = self.run_part(element, &[], Vec::new(), sink).await.and(outcome);
                        }
                    }
                    self.set_to("search_path", Some(&path), true).and(outcome)
                }
                Compound::Partitioned(name, create, by) => {
                    // The search path may find another table by that name.
                    let schema = self.names().schema_for(name)?;
                    let alter = format!("ALTER TABLE {}.{} {by}", quoted(&schema), quoted(&name.name));
                    let created = self.run_part(create, &[], Vec::new(), sink).await?;
                    self.run_part(&alter, &[], Vec::new(), sink).await.map(|_| created)
                }
                Compound::TableAs([before, behind], name, args) => {
                    let query = self.statement(name, true)?;
                    if query.plan.as_ref().is_none_or(|p| p.plan.tag() != "SELECT") {
                        return Err(Error::new(
                            SqlState::WRONG_OBJECT_TYPE,
                            "prepared statement is not a SELECT",
                        ));
                    }
                    let params = self.arguments(&query, args).await?;
                    // Its parameters are not those of a routine around it.
                    let variables = self.nesting.variables.take();
                    let outcome = self
                        .run_part(&format!("{before}{}\n{behind}", query.text), &query.params, params, sink)
                        .await;
                    self.nesting.variables = variables;
                    outcome
                }
            }
        })
    }

    async fn run_part(
        &mut self,
        text: &str,
        types: &[Type],
        params: Vec<Datum>,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        let work = async {
            let statement: Arc<Statement> = self.parse_text(text)?.into();
            let prepared = self.prepare_statement(
                text.into(),
                Some(statement.clone()),
                types.iter().copied().map(Some).collect(),
            )?;
            let mut portal =
                Portal { prepared: prepared.clone(), params: params.into(), state: PortalState::Start };
            self.run_utility(&mut portal, &prepared, &statement, 0, false, sink).await
        };
        work.await.map_err(|mut e| {
            e.position = None;
            e
        })
    }
}
