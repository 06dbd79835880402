//! Statements that the session runs by itself, parsed by hand from the tokens: transactions, settings, prepared
//! statements, cursors, COPY, EXPLAIN's outside, and ours that no parser knows (SPLIT AT, SHOW SHARDS,
//! ALTER SHARD).
//!
//! Everything else is handed to `isochrone_syntax::parse` and comes back as [`Statement::Query`] or [`Statement::Ddl`].
//! What neither knows but PostgreSQL does is refused with 0A000 and its name.

mod copy;
mod cursors;
mod maintenance;
mod settings;
mod tokens;

use isochrone_base::{NodeId, ShardId};
use isochrone_catalog::defaults::Change;
use isochrone_catalog::opaque::Opaque;
use isochrone_catalog::session_objects::CursorOptions;
use isochrone_ddl::access::{Access, AccessStatement};
use isochrone_ddl::routine_statement::RoutineStatement;
use isochrone_ddl::types::TypeStatement;
use isochrone_ddl::view::ViewStatement;
use isochrone_ddl::{AlterRelation, DatabaseStatement};
use isochrone_exec::copy::CopyOptions;
use isochrone_kv::Isolation;
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::Tree;
use isochrone_syntax::{parse, script};
use isochrone_types::{Error, SqlState, Type};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use self::copy::copy;
use self::cursors::{declare, fetch};
use self::maintenance::{explain, split_at, table_list, transfer_leader, vacuum};
use self::settings::{chain, modes, reset, set, show};
use super::as_of::{self, AsOf};
use super::definitions;

pub(crate) use self::tokens::Tokens;

/// How a transaction is to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Modes {
    /// ISOLATION LEVEL.
    pub isolation: Option<Isolation>,
    /// The level was named READ UNCOMMITTED, which runs as READ COMMITTED.
    pub uncommitted: bool,
    /// READ ONLY or READ WRITE.
    pub read_only: Option<bool>,
    /// DEFERRABLE or NOT DEFERRABLE.
    pub deferrable: Option<bool>,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<AsOf>,
}

/// Which side of COPY.
#[derive(Clone, PartialEq, Debug)]
pub enum CopySource {
    /// A table and columns (empty: all).
    Table(Name, Vec<String>),
    /// A query, as text.
    Query(String),
}

/// COPY.
#[derive(Clone, PartialEq, Debug)]
pub struct Copy {
    /// Table or query.
    pub source: CopySource,
    /// FROM STDIN rather than TO STDOUT.
    pub from: bool,
    /// Everything after.
    pub options: CopyOptions,
    /// The condition of WHERE, as text.
    pub filter: Option<String>,
}

/// EXPLAIN.
#[derive(Clone, PartialEq, Debug)]
pub struct Explain {
    /// Run it.
    pub analyze: bool,
    /// What to show of each node.
    pub shown: isochrone_plan::Shown,
    /// Whether to show the times of the whole statement, if that was said.
    pub summary: Option<bool>,
    /// `None`: lines of text.
    pub format: Option<isochrone_plan::Format>,
    /// The statement's text.
    pub body: String,
}

impl Explain {
    /// Are the times of the whole statement shown?
    pub fn has_summary(&self) -> bool {
        self.summary.unwrap_or(self.analyze)
    }

    /// The type of its one column.
    pub fn ty(&self) -> isochrone_types::Type {
        use isochrone_types::Type::{Json, Text};
        if self.format == Some(isochrone_plan::Format::Json) { Json } else { Text }
    }
}

/// Where FETCH goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fetch {
    /// Over this many rows, backward if negative; 0 is the current row.
    Rows(i64),
    /// To the row of this number, from the end if negative.
    Absolute(i64),
    /// To the row this far from the current one.
    Relative(i64),
}

/// What DISCARD forgets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Discard {
    /// Everything.
    All,
    /// Cached plans.
    Plans,
    /// Sequence values.
    Sequences,
    /// Temporary tables.
    Temp,
}

/// A statement, as the session tells them apart.
#[derive(Clone, Debug)]
pub enum Statement {
    /// For the planner.
    Query(Opaque<Tree<ast::Statement>>),
    /// For `isochrone_ddl`.
    Ddl(Opaque<Tree<ast::Statement>>),
    /// BEGIN, START TRANSACTION.
    Begin(Modes, &'static str),
    /// COMMIT, END.
    Commit {
        /// AND CHAIN.
        chain: bool,
    },
    /// ROLLBACK, ABORT.
    Rollback {
        /// AND CHAIN.
        chain: bool,
    },
    /// SAVEPOINT.
    Savepoint(String),
    /// RELEASE.
    Release(String),
    /// ROLLBACK TO.
    RollbackTo(String),
    /// SET TRANSACTION.
    SetTransaction(Modes),
    /// SET SESSION CHARACTERISTICS AS TRANSACTION.
    SetCharacteristics(Modes),
    /// SET name TO value; `None`: DEFAULT.
    Set {
        /// The setting.
        name: String,
        /// The value.
        value: Option<String>,
        /// SET LOCAL.
        local: bool,
    },
    /// RESET; `None`: ALL.
    Reset(Option<String>),
    /// CREATE, ALTER and DROP DATABASE, but for settings.
    Database(DatabaseStatement),
    /// ALTER of a relation that the parser does not know.
    AlterRelation(Box<AlterRelation>),
    /// The forms of REINDEX that commit as they go.
    Reindex(super::reindex::Reindex),
    /// A domain, a composite type or a range; DROP of any type.
    Type(Box<TypeStatement>),
    /// One that holds others.
    Compound(Box<super::compound::Compound>),
    /// COMMENT ON.
    Comment(Box<isochrone_ddl::Comment>),
    /// SET CONSTRAINTS: which (empty: ALL), and whether DEFERRED.
    SetConstraints(Vec<Name>, bool),
    /// DO, and DDL of routines and triggers.
    Routine(Box<RoutineStatement>),
    /// One of the global log.
    Log(Box<super::log::LogStatement>),
    /// LOCK TABLE.
    Lock(super::lock_table::LockTables),
    /// CREATE, ALTER and REFRESH of views.
    View(Box<ViewStatement>),
    /// Roles, owners, privileges, and defaults of settings.
    Access(Box<AccessStatement>),
    /// SHOW name.
    Show(String),
    /// SHOW ALL.
    ShowAll,
    /// Zones and cluster settings.
    Placement(Box<super::placement::Statement>),
    /// SHOW SHARDS FROM TABLE.
    ShowShards(Name),
    /// ALTER SHARD .. TRANSFER LEADER TO ..
    TransferLeader {
        /// The shard.
        shard: ShardId,
        /// Its next leader.
        to: NodeId,
    },
    /// ALTER TABLE .. SPLIT AT VALUES: the rows, each a list of expressions as text.
    SplitAt(Name, Vec<Vec<String>>),
    /// PREPARE.
    Prepare {
        /// Name.
        name: String,
        /// Parameter types given, as text.
        types: Vec<String>,
        /// The statement's text.
        body: String,
    },
    /// EXECUTE, arguments as text.
    Execute {
        /// Name.
        name: String,
        /// Arguments.
        args: Vec<String>,
    },
    /// DEALLOCATE; `None`: ALL.
    Deallocate(Option<String>),
    /// DISCARD.
    Discard(Discard),
    /// EXPLAIN.
    Explain(Explain),
    /// VACUUM.
    Vacuum {
        /// And ANALYZE.
        analyze: bool,
        /// Tables; empty: all.
        tables: Vec<Name>,
    },
    /// ANALYZE; empty: all.
    Analyze(Vec<Name>),
    /// COPY.
    Copy(Box<Copy>),
    /// DECLARE name CURSOR FOR query.
    Declare {
        /// Name.
        name: String,
        /// Options.
        options: CursorOptions,
        /// The query's text.
        body: String,
    },
    /// FETCH from a cursor; `skip`: MOVE.
    Fetch {
        /// Name.
        name: String,
        /// How much.
        fetch: Fetch,
        /// MOVE.
        skip: bool,
    },
    /// LISTEN.
    Listen(String),
    /// UNLISTEN; `None`: all channels.
    Unlisten(Option<String>),
    /// NOTIFY: channel and payload.
    Notify(String, String),
    /// CLOSE; `None`: ALL.
    Close(Option<String>),
    /// Accepted without effect; answers this tag.
    Accepted(&'static str),
}

impl Statement {
    /// Does the session look into the catalog for it? Everything else must work without a schema lease, too: above all
    /// the end of a transaction.
    pub fn needs_catalog(&self) -> bool {
        !matches!(
            self,
            Statement::Begin(..)
                | Statement::Commit { .. }
                | Statement::Rollback { .. }
                | Statement::Savepoint(_)
                | Statement::Release(_)
                | Statement::RollbackTo(_)
                | Statement::SetTransaction(_)
                | Statement::SetCharacteristics(_)
                | Statement::Set { .. }
                | Statement::Reset(_)
                | Statement::Show(_)
                | Statement::ShowAll
                | Statement::Deallocate(_)
                | Statement::Discard(_)
                | Statement::Close(_)
                | Statement::Accepted(_)
        )
    }
}

/// Parses one statement's text.
pub fn parse_statement(text: &str) -> Result<Statement, Error> {
    if script::is_query(text) {
        return match as_of::find(text)? {
            Some((_, rest)) => parse_full(&rest),
            None => parse_full(text),
        };
    }
    let word = script::first_word(text);
    if let Some(statement) = super::log::parse(text, &word)? {
        return Ok(statement);
    }
    if let Some(statement) = super::roles::parse(text, &word)? {
        return Ok(statement);
    }
    if word == "create"
        && ["schema", "execute", "partition"].iter().any(|word| has_word(text, word))
        && let Some(compound) = super::compound::parse(text)?
    {
        return Ok(Statement::Compound(Box::new(compound)));
    }
    if ["do", "create", "alter", "drop", "comment"].contains(&word.as_str())
        && let Some(statement) = crate::routine::syntax::parse(text)?
    {
        return Ok(Statement::Routine(Box::new(statement)));
    }
    if ["create", "alter", "drop", "refresh"].contains(&word.as_str())
        && has_word(text, "view")
        && let Some(statement) = super::views::parse(text)?
    {
        return Ok(statement);
    }
    if ["create", "alter", "drop"].contains(&word.as_str())
        && (has_word(text, "type") || has_word(text, "domain"))
        && let Some(statement) = super::type_definitions::parse(text)?
    {
        return Ok(statement);
    }
    if let Some(statement) = super::placement::parse(text, &word)? {
        return Ok(Statement::Placement(Box::new(statement)));
    }
    let by_hand = matches!(
        word.as_str(),
        "begin"
            | "start"
            | "commit"
            | "end"
            | "rollback"
            | "abort"
            | "savepoint"
            | "release"
            | "set"
            | "reset"
            | "show"
            | "prepare"
            | "execute"
            | "deallocate"
            | "discard"
            | "explain"
            | "vacuum"
            | "analyze"
            | "analyse"
            | "copy"
            | "declare"
            | "fetch"
            | "move"
            | "close"
            | "checkpoint"
            | "listen"
            | "unlisten"
            | "notify"
            | "lock"
            | "reindex"
            | "cluster"
            | "load"
            | "grant"
            | "revoke"
            | "comment"
            | "security"
            | "import"
            | "reassign"
            | "refresh"
    );
    let second = text.split_whitespace().nth(1).unwrap_or_default().to_ascii_lowercase();
    let database = matches!(word.as_str(), "create" | "alter" | "drop") && second == "database";
    let splits = word == "alter"
        && (["table", "index", "sequence", "type"].contains(&second.as_str())
            || ["split", "shard", "schema"].iter().any(|w| has_word(text, w)))
        && !["schema", "extension"].contains(&second.as_str());
    if !(by_hand || splits || database) {
        if let Some(feature) = unsupported_object(text) {
            return Err(Error::unsupported(feature));
        }
        return parse_full(text);
    }
    let mut t = Tokens::new(text)?;
    t.at = 1;
    let statement = match word.as_str() {
        "begin" => {
            let _ = t.eat(&["transaction"]) || t.eat(&["work"]);
            Statement::Begin(modes(&mut t)?, "BEGIN")
        }
        "start" => {
            t.expect(&["transaction"])?;
            Statement::Begin(modes(&mut t)?, "START TRANSACTION")
        }
        "commit" | "end" => {
            if t.eat(&["prepared"]) {
                return Err(Error::unsupported("COMMIT PREPARED"));
            }
            Statement::Commit { chain: chain(&mut t)? }
        }
        "rollback" | "abort" => {
            if t.eat(&["prepared"]) {
                return Err(Error::unsupported("ROLLBACK PREPARED"));
            }
            let _ = t.eat(&["transaction"]) || t.eat(&["work"]);
            if t.eat(&["to"]) {
                let _ = t.eat(&["savepoint"]);
                Statement::RollbackTo(t.ident()?)
            } else {
                Statement::Rollback { chain: chain(&mut t)? }
            }
        }
        "savepoint" => Statement::Savepoint(t.ident()?),
        "release" => {
            let _ = t.eat(&["savepoint"]);
            Statement::Release(t.ident()?)
        }
        "set" => set(&mut t)?,
        "reset" => reset(&mut t)?,
        "show" => show(&mut t)?,
        "prepare" => prepare(&mut t)?,
        "execute" => {
            let name = t.ident()?;
            let args = if t.peek() == Some(&Token::LParen) { t.bracketed()? } else { Vec::new() };
            Statement::Execute { name, args }
        }
        "deallocate" => {
            let _ = t.eat(&["prepare"]);
            Statement::Deallocate(if t.eat(&["all"]) { None } else { Some(t.ident()?) })
        }
        "discard" => Statement::Discard(match t.ident()?.as_str() {
            "all" => Discard::All,
            "plans" => Discard::Plans,
            "sequences" => Discard::Sequences,
            "temp" | "temporary" => Discard::Temp,
            _ => {
                t.at -= 1;
                return Err(t.unexpected());
            }
        }),
        "explain" => explain(&mut t)?,
        "vacuum" => vacuum(&mut t)?,
        "analyze" | "analyse" => {
            if t.peek() == Some(&Token::LParen) {
                t.bracketed()?;
            }
            let _ = t.eat(&["verbose"]);
            Statement::Analyze(table_list(&mut t)?)
        }
        "copy" => copy(&mut t)?,
        "declare" => declare(&mut t)?,
        "fetch" | "move" => fetch(&mut t, word == "move")?,
        "close" => Statement::Close(if t.eat(&["all"]) { None } else { Some(t.ident()?) }),
        "checkpoint" => Statement::Accepted("CHECKPOINT"),
        "alter" if t.eat(&["shard"]) => transfer_leader(&mut t)?,
        "alter" if t.eat(&["database"]) => alter_database(&mut t)?,
        "create" | "drop" => {
            t.expect(&["database"])?;
            Statement::Database(match word.as_str() {
                "create" => definitions::create_database(&mut t)?,
                _ => definitions::drop_database(&mut t)?,
            })
        }
        "alter" => match definitions::alter_relation(&mut t)? {
            Some(alter) => Statement::AlterRelation(Box::new(alter)),
            None => {
                t.at = 1;
                match split_at(&mut t)? {
                    Some(s) => s,
                    None => return parse_full(text),
                }
            }
        },
        "listen" => Statement::Listen(t.ident()?),
        "unlisten" => Statement::Unlisten(if t.eat_token(&Token::Mul) { None } else { Some(t.ident()?) }),
        "notify" => {
            let channel = t.ident()?;
            let payload = if t.eat_token(&Token::Comma) { t.string() } else { Some(String::new()) };
            Statement::Notify(channel, payload.ok_or_else(|| t.unexpected())?)
        }
        "lock" => super::lock_table::parse(&mut t)?,
        "reindex" => super::reindex::parse(&mut t)?,
        "comment" => Statement::Comment(Box::new(definitions::comment(&mut t)?)),

        "load" => return Err(Error::unsupported("LOAD")),
        other => return Err(Error::unsupported(other.to_uppercase())),
    };
    t.end()?;
    Ok(statement)
}

pub(super) fn has_word(text: &str, word: &str) -> bool {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').any(|w| w.eq_ignore_ascii_case(word))
}

/// ALTER DATABASE.
fn alter_database(t: &mut Tokens) -> Result<Statement, Error> {
    let name = t.ident()?;
    if t.eat(&["rename", "to"]) {
        return Ok(Statement::Database(DatabaseStatement::Rename { name, to: t.ident()? }));
    }
    if ["with", "connection", "allow_connections", "is_template"].iter().any(|w| t.eat(&[w])) {
        return Err(Error::unsupported("changing the options of a database"));
    }
    if t.eat(&["refresh"]) {
        t.at = t.tokens.len();
        return Ok(Statement::Database(DatabaseStatement::Keep { name }));
    }
    let access = Access::Setting(None, Some(name), default_change(t)?);
    Ok(Statement::Access(Box::new(AccessStatement { tag: "ALTER DATABASE".to_owned(), access })))
}

/// The SET or RESET of ALTER DATABASE and ALTER ROLE.
pub(super) fn default_change(t: &mut Tokens) -> Result<Change, Error> {
    let statement = if t.eat(&["set"]) {
        set(t)?
    } else if t.eat(&["reset"]) {
        reset(t)?
    } else {
        return Err(t.unexpected());
    };
    let change = match statement {
        Statement::Set { name, value: Some(value), local: false } => Change::Set(name, value),
        Statement::Set { name, value: None, local: false } => Change::Reset(name),
        Statement::Reset(Some(name)) => Change::Reset(name),
        Statement::Reset(None) => Change::ResetAll,
        _ => return Err(Error::unsupported("this form of SET as a default")),
    };
    Ok(change)
}

/// CREATE, ALTER and DROP of things we do not have, named before the parser stumbles over them.
fn unsupported_object(text: &str) -> Option<String> {
    let mut words = text
        .split_whitespace()
        .map(str::to_ascii_lowercase)
        .filter(|w| !matches!(w.as_str(), "or" | "replace" | "global" | "local" | "unlogged"));
    let verb = words.next()?;
    if !matches!(verb.as_str(), "create" | "alter" | "drop") {
        return None;
    }
    let object = words.next()?;
    let second = words.next().unwrap_or_default();
    if object == "schema" || object == "type" || object == "extension" && verb != "alter" {
        return None;
    }
    let what = match object.as_str() {
        "foreign" | "text" | "event" | "access" | "user" | "default" | "operator" => {
            format!("{} {} {}", verb.to_uppercase(), object.to_uppercase(), second.to_uppercase())
        }
        "type" | "domain" | "extension" | "role" | "database" | "rule" | "publication" | "subscription"
        | "aggregate" | "cast" | "collation" | "conversion" | "language" | "server" | "statistics"
        | "tablespace" | "transform" | "group" | "routine" | "constraint" | "trusted" => {
            format!("{} {}", verb.to_uppercase(), object.to_uppercase())
        }
        _ => return None,
    };
    Some(what)
}

/// The parser takes the options of a sequence in one order only; PostgreSQL, and pg_dump, in any.
fn order_sequence_options(text: &str) -> Option<String> {
    let word = script::first_word(text);
    let concerned = word == "create" && has_word(text, "sequence")
        || (word == "create" || word == "alter") && has_word(text, "identity");
    if !concerned {
        return None;
    }
    let t = Tokens::new(text).ok()?;
    let option_at = |at: usize| -> Option<(u8, usize)> {
        let word = |i: usize| match t.tokens.get(at + i).map(|t| &t.token) {
            Some(Token::Word(w)) if w.quote_style.is_none() => w.value.to_lowercase(),
            _ => String::new(),
        };
        let number =
            |i: usize| i + 1 + usize::from(t.tokens.get(at + i).is_some_and(|t| t.token == Token::Minus));
        match (word(0).as_str(), word(1).as_str()) {
            ("increment", "by") => Some((0, number(2))),
            ("increment", _) => Some((0, number(1))),
            ("no", "minvalue") => Some((1, 2)),
            ("minvalue", _) => Some((1, number(1))),
            ("no", "maxvalue") => Some((2, 2)),
            ("maxvalue", _) => Some((2, number(1))),
            ("start", "with") => Some((3, number(2))),
            ("start", _) => Some((3, number(1))),
            ("cache", _) => Some((4, number(1))),
            ("no", "cycle") => Some((5, 2)),
            ("cycle", _) => Some((5, 1)),
            _ => None,
        }
    };
    let mut out = String::new();
    let (mut copied, mut at) = (0, 0);
    while at < t.tokens.len() {
        let start = at;
        let mut run: Vec<(u8, usize, usize)> = Vec::new();
        while let Some((rank, n)) = option_at(at) {
            run.push((rank, at, at + n));
            at += n;
        }
        if run.len() < 2 {
            at = start + 1;
            continue;
        }
        run.sort_by_key(|r| r.0);
        out.push_str(&text[copied..t.byte(start)]);
        for (_, from, to) in run {
            out.push_str(text[t.byte(from)..t.byte(to)].trim_end());
            out.push(' ');
        }
        copied = t.byte(at);
    }
    out.push_str(&text[copied..]);
    Some(out)
}

/// Through the parser.
pub(super) fn parse_full(text: &str) -> Result<Statement, Error> {
    let ordered = order_sequence_options(text);
    let mut parsed = parse::parse(ordered.as_deref().unwrap_or(text))?;
    let statement = match parsed.len() {
        1 => super::select_into::resolve(parsed.remove(0).statement)?,
        _ => return Err(Error::syntax("one statement was expected")),
    };
    Ok(match &*statement {
        ast::Statement::Query(_)
        | ast::Statement::Insert(_)
        | ast::Statement::Update(_)
        | ast::Statement::Delete(_)
        | ast::Statement::Merge(_)
        | ast::Statement::Call(_) => Statement::Query(statement.into()),
        _ => Statement::Ddl(statement.into()),
    })
}

fn prepare(t: &mut Tokens) -> Result<Statement, Error> {
    if t.eat(&["transaction"]) {
        return Err(Error::unsupported("PREPARE TRANSACTION"));
    }
    let name = t.ident()?;
    let types = if t.peek() == Some(&Token::LParen) { t.bracketed()? } else { Vec::new() };
    t.expect(&["as"])?;
    Ok(Statement::Prepare { name, types, body: t.rest()? })
}

/// The type with this SQL name, modifier and all.
pub fn type_named(text: &str) -> Result<Type, Error> {
    Type::from_sql_name(text)
        .or_else(|| Type::from_sql_name(&text.to_lowercase()))
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{text}\" does not exist")))
}
