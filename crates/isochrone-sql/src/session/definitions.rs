//! DDL that the parser does not know, from its tokens: databases, COMMENT, ALTER SEQUENCE, ALTER INDEX and some forms of
//! ALTER TABLE.

use isochrone_catalog::descriptor::Generated;
use isochrone_catalog::settings::parse_bool;
use isochrone_ddl::access::Role;
use isochrone_ddl::{
    AlterRelation, ColumnChange, Comment, CommentOn, DatabaseStatement, Parameters, PartitionBy,
    RelationChange, SequenceChange, TableChange,
};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};
use sqlparser::tokenizer::Token;

use super::utility::{Tokens, type_named};

/// Actions of an ALTER TABLE in which the parser does not know all; more are 54000.
const ACTIONS_MAX: usize = 200;

/// `CREATE DATABASE name [WITH] [option [=] value] ..`
pub(super) fn create_database(t: &mut Tokens) -> Result<DatabaseStatement, Error> {
    let (name, mut template, mut owner) = (t.ident()?, None, Role::Current);
    let _ = t.eat(&["with"]);
    while t.peek().is_some() {
        let option = t.ident()?;
        let _ = option == "connection" && t.eat(&["limit"]);
        let _ = t.eat_token(&Token::Eq);
        let minus = t.eat_token(&Token::Minus);
        let value = match t.string() {
            Some(value) => value,
            None if minus || matches!(t.peek(), Some(Token::Number(..))) => t.number()?.to_string(),
            None => t.ident()?,
        };
        let lower = value.to_lowercase();
        match option.as_str() {
            "owner" if lower != "default" => owner = Role::Named(value),
            "template" if lower != "default" => template = Some(value),
            "encoding" if !["utf8", "utf-8", "unicode", "default", "6"].contains(&lower.as_str()) => {
                return Err(Error::unsupported(format!("database encoding {value}")));
            }
            "connection" if !minus => return Err(Error::unsupported("CONNECTION LIMIT")),
            "allow_connections" if parse_bool(&lower) != Some(true) => {
                return Err(Error::unsupported("ALLOW_CONNECTIONS false"));
            }
            "lc_collate" | "locale" | "lc_ctype" | "icu_locale" | "locale_provider" | "strategy" => {}
            "owner" | "encoding" | "template" | "tablespace" | "connection" | "allow_connections"
            | "is_template" | "oid" | "collation_version" => {}
            _ => return Err(Error::syntax(format!("option \"{option}\" not recognized"))),
        }
    }
    Ok(DatabaseStatement::Create { name, template, owner })
}

/// `DROP DATABASE [IF EXISTS] name [[WITH] (FORCE)]`
pub(super) fn drop_database(t: &mut Tokens) -> Result<DatabaseStatement, Error> {
    let if_exists = t.eat(&["if", "exists"]);
    let name = t.ident()?;
    let _ = t.eat(&["with"]);
    let force = t.eat_token(&Token::LParen);
    if force {
        t.expect(&["force"])?;
        t.expect_token(&Token::RParen)?;
    }
    Ok(DatabaseStatement::Drop { name, if_exists, force })
}

/// ALTER of a relation; `None`: it is for the parser.
pub(super) fn alter_relation(t: &mut Tokens) -> Result<Option<AlterRelation>, Error> {
    let kind = match t.peek_word().as_deref() {
        Some("table") => "TABLE",
        Some("index") => "INDEX",
        Some("sequence") => "SEQUENCE",
        Some("type") => "TYPE",
        Some("domain") => "DOMAIN",
        _ => return Ok(None),
    };
    t.next();
    let if_exists = t.eat(&["if", "exists"]);
    let _ = kind == "TABLE" && t.eat(&["only"]);
    let name = t.name()?;
    let change = if t.eat(&["set", "schema"]) {
        RelationChange::Schema(t.ident()?)
    } else if matches!(kind, "TABLE" | "INDEX") && t.eat(&["partition", "by"]) {
        RelationChange::Partition(partition_by(t)?)
    } else if kind == "TABLE" {
        let Some(changes) = table_changes(t)? else { return Ok(None) };
        RelationChange::Table(changes)
    } else if t.eat(&["rename", "to"]) {
        RelationChange::Name(t.ident()?)
    } else if t.eat(&["owner", "to"]) {
        t.ident()?;
        RelationChange::Nothing
    } else if matches!(kind, "TYPE" | "DOMAIN") {
        return Ok(None);
    } else if t.eat(&["set", "logged"]) || t.eat(&["set", "unlogged"]) {
        RelationChange::Nothing
    } else if kind == "INDEX"
        && let Some(change) = parameters(t)?
    {
        RelationChange::Parameters(change)
    } else if kind == "INDEX" {
        if !tuning(t)? {
            return Err(Error::unsupported("this form of ALTER INDEX"));
        }
        RelationChange::Nothing
    } else {
        RelationChange::Sequence(sequence_options(t)?)
    };
    Ok(Some(AlterRelation { kind, if_exists, name, change }))
}

/// Behind PARTITION BY: `NOTHING`, or `LIST (column, ..) (PARTITION name VALUES IN (value, ..), ..)`.
fn partition_by(t: &mut Tokens) -> Result<PartitionBy, Error> {
    if t.eat(&["nothing"]) {
        return Ok(PartitionBy::default());
    }
    if t.eat(&["range"]) {
        return Err(Error::unsupported("PARTITION BY RANGE"));
    }
    t.expect(&["list"])?;
    let columns = t.list(Tokens::ident)?;
    let value = |t: &mut Tokens| {
        if t.eat(&["default"]) {
            Ok(Vec::new())
        } else if columns.len() > 1 && t.peek() == Some(&Token::LParen) {
            t.bracketed()
        } else {
            t.item().map(|text| vec![text])
        }
    };
    let partitions = t.list(|t| {
        t.expect(&["partition"])?;
        let name = t.ident()?;
        t.expect(&["values", "in"])?;
        Ok((name, t.list(value)?))
    })?;
    Ok(PartitionBy { columns, partitions })
}

pub(super) fn integer(t: &mut Tokens) -> Result<i64, Error> {
    let minus = t.eat_token(&Token::Minus);
    let n = i128::from(t.number()?);
    i64::try_from(if minus { -n } else { n }).map_err(|_| t.unexpected())
}

fn sequence_options(t: &mut Tokens) -> Result<SequenceChange, Error> {
    let mut change = SequenceChange::default();
    loop {
        sequence_option(t, &mut change)?;
        if t.peek().is_none() {
            return Ok(change);
        }
    }
}

fn sequence_option(t: &mut Tokens, change: &mut SequenceChange) -> Result<(), Error> {
    if t.eat(&["as"]) {
        let ty: Type = type_named(&t.ident()?)?;
        change.ty = Some(ty);
    } else if t.eat(&["increment"]) {
        let _ = t.eat(&["by"]);
        change.increment = Some(integer(t)?);
    } else if t.eat(&["no", "minvalue"]) {
        change.min = Some(None);
    } else if t.eat(&["minvalue"]) {
        change.min = Some(Some(integer(t)?));
    } else if t.eat(&["no", "maxvalue"]) {
        change.max = Some(None);
    } else if t.eat(&["maxvalue"]) {
        change.max = Some(Some(integer(t)?));
    } else if t.eat(&["start"]) {
        let _ = t.eat(&["with"]);
        change.start = Some(integer(t)?);
    } else if t.eat(&["restart"]) {
        let with = t.eat(&["with"]) || matches!(t.peek(), Some(Token::Number(..) | Token::Minus));
        change.restart = Some(if with { Some(integer(t)?) } else { None });
    } else if t.eat(&["cache"]) {
        change.cache = Some(integer(t)?);
    } else if t.eat(&["no", "cycle"]) {
        change.cycle = Some(false);
    } else if t.eat(&["cycle"]) {
        change.cycle = Some(true);
    } else if t.eat(&["owned", "by"]) {
        change.owned_by = Some(dotted(t)?);
    } else {
        return Err(t.unexpected());
    }
    Ok(())
}

fn dotted(t: &mut Tokens) -> Result<Vec<String>, Error> {
    let mut parts = vec![t.ident()?];
    while t.eat_token(&Token::Period) {
        parts.push(t.ident()?);
    }
    Ok(parts)
}

/// The actions of ALTER TABLE; `None`: the parser knows them all.
fn table_changes(t: &mut Tokens) -> Result<Option<Vec<TableChange>>, Error> {
    let mut actions = Vec::new();
    loop {
        let from = t.position_now();
        let change = table_change(t)?;
        if change.is_none() {
            t.rewind(from);
            actions.extend(skip_action(t)?.map(|collation| (Some(collation), from..from)));
        }
        actions.push((change, from..t.position_now()));
        if !t.eat_token(&Token::Comma) {
            break;
        }
    }
    if actions.iter().all(|(change, _)| change.is_none()) {
        return Ok(None);
    }
    if actions.len() > ACTIONS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("this ALTER TABLE can have at most {ACTIONS_MAX} actions"),
        ));
    }
    Ok(Some(
        actions
            .into_iter()
            .map(|(change, tokens)| {
                change.unwrap_or_else(|| TableChange::ForParser(t.source(tokens).to_string()))
            })
            .collect(),
    ))
}

/// Goes to the next comma outside of brackets, or to the end. Gives the COLLATE of a new type, which the parser does not know.
fn skip_action(t: &mut Tokens) -> Result<Option<TableChange>, Error> {
    let (mut depth, mut retyped, mut collation) = (0i64, None, None);
    if t.eat(&["alter", "column"]) || t.eat(&["alter"]) {
        retyped = Some(t.ident()?).filter(|_| t.eat(&["type"]) || t.eat(&["set", "data", "type"]));
    }
    loop {
        retyped.take_if(|_| t.eat(&["using"]));
        if let Some(column) = retyped.take_if(|_| t.eat(&["collate"])) {
            collation = Some(TableChange::Column(column, Box::new(ColumnChange::Collation(t.name()?.name))));
        }
        let Some(token) = t.peek() else { break };
        match token {
            Token::Comma if depth == 0 => break,
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth -= 1,
            _ => {}
        }
        t.next();
    }
    Ok(collation)
}

/// `SET (..)` or `RESET (..)`.
fn parameters(t: &mut Tokens) -> Result<Option<Parameters>, Error> {
    let (from, set) = (t.position_now(), t.eat(&["set"]));
    if (set || t.eat(&["reset"])) && t.peek() == Some(&Token::LParen) {
        return Parameters::read(&t.bracketed()?, set).map(Some);
    }
    t.rewind(from);
    Ok(None)
}

/// Takes what tunes PostgreSQL's heap or its statistics.
fn tuning(t: &mut Tokens) -> Result<bool, Error> {
    let from = t.position_now();
    if t.eat(&["set", "statistics"]) {
        integer(t)?;
    } else if t.eat(&["set", "storage"]) || t.eat(&["set", "compression"]) || t.eat(&["cluster", "on"]) {
        t.ident()?;
    } else if t.eat(&["set", "without", "cluster"])
        || t.eat(&["set", "without", "oids"])
        || t.eat(&["set", "tablespace", "pg_default"])
        || t.eat(&["set", "access", "method", "heap"])
    {
    } else if (t.eat(&["set"]) || t.eat(&["reset"])) && t.eat_token(&Token::LParen) {
        while !t.eat_token(&Token::RParen) {
            t.next().ok_or_else(|| t.unexpected())?;
        }
    } else {
        t.rewind(from);
    }
    Ok(t.position_now() > from)
}

fn table_change(t: &mut Tokens) -> Result<Option<TableChange>, Error> {
    if let Some(change) = parameters(t)? {
        return Ok(Some(TableChange::Parameters(change)));
    }
    if tuning(t)? {
        return Ok(Some(TableChange::Tuning));
    }
    if t.eat(&["owner", "to"]) {
        return super::roles::role(t).map(|role| Some(TableChange::Owner(role)));
    }
    if t.eat(&["alter", "constraint"]) {
        let (name, mut deferrable, mut deferred) = (t.ident()?, None, false);
        loop {
            if t.eat(&["deferrable"]) {
                deferrable = Some(true);
            } else if t.eat(&["not", "deferrable"]) {
                deferrable = Some(false);
            } else if t.eat(&["initially", "deferred"]) {
                deferred = true;
            } else if !t.eat(&["initially", "immediate"]) {
                return Ok(Some(TableChange::Deferral(name, deferrable, deferred)));
            }
        }
    }
    if !t.eat(&["alter"]) {
        return Ok(None);
    }
    let _ = t.eat(&["column"]);
    let column = t.ident()?;
    Ok(column_change(t)?.map(|change| TableChange::Column(column, Box::new(change))))
}

fn column_change(t: &mut Tokens) -> Result<Option<ColumnChange>, Error> {
    let kind = |t: &mut Tokens| {
        if t.eat(&["always"]) {
            Ok(Generated::Always)
        } else {
            t.expect(&["by", "default"]).map(|()| Generated::ByDefault)
        }
    };
    let mut options = SequenceChange::default();
    Ok(Some(if tuning(t)? {
        ColumnChange::Tuning
    } else if t.eat(&["drop", "identity"]) {
        ColumnChange::DropIdentity(t.eat(&["if", "exists"]))
    } else if t.eat(&["drop", "expression"]) {
        ColumnChange::DropExpression(t.eat(&["if", "exists"]))
    } else if t.eat(&["add", "generated"]) {
        let (kind, mut name) = (kind(t)?, None);
        t.expect(&["as", "identity"])?;
        let listed = t.eat_token(&Token::LParen);
        while listed && !t.eat_token(&Token::RParen) {
            if t.eat(&["sequence", "name"]) {
                name = Some(t.name()?);
            } else {
                sequence_option(t, &mut options)?;
            }
        }
        ColumnChange::AddIdentity(kind, name, options)
    } else {
        let (from, mut generated) = (t.position_now(), None);
        loop {
            let option = t.word_at(1).is_some_and(|w| !["default", "not", "data"].contains(&w.as_str()));
            if t.eat(&["set", "generated"]) {
                generated = Some(kind(t)?);
            } else if t.peek_word().as_deref() == Some("restart") || option && t.eat(&["set"]) {
                sequence_option(t, &mut options)?;
            } else if t.position_now() == from {
                return Ok(None);
            } else {
                break ColumnChange::SetIdentity(generated, options);
            }
        }
    }))
}

/// `COMMENT ON kind name IS text`
pub(super) fn comment(t: &mut Tokens) -> Result<Comment, Error> {
    t.expect(&["on"])?;
    let kind = t.ident()?;
    let on = match kind.as_str() {
        "table" | "index" | "sequence" | "view" => CommentOn::Relation(kind, t.name()?),
        "materialized" if t.eat(&["view"]) => CommentOn::Relation("materialized view".to_owned(), t.name()?),
        "type" | "domain" => CommentOn::Type(t.name()?, kind == "domain"),
        "schema" => CommentOn::Schema(t.ident()?),
        "database" => CommentOn::Database(t.ident()?),
        "extension" => CommentOn::Extension(t.ident()?),
        "column" => {
            let mut parts = dotted(t)?;
            let column = parts.pop().unwrap_or_default();
            CommentOn::Column(Name::from_parts(parts)?, column)
        }
        "constraint" => {
            let name = t.ident()?;
            t.expect(&["on"])?;
            let of_domain = t.word_at(1).as_deref() != Some("is") && t.eat(&["domain"]);
            if of_domain {
                CommentOn::DomainConstraint(t.name()?, name)
            } else {
                CommentOn::Constraint(t.name()?, name)
            }
        }
        _ => return Err(Error::unsupported(format!("COMMENT ON {}", kind.to_uppercase()))),
    };
    t.expect(&["is"])?;
    let text = t.string();
    if text.is_none() {
        t.expect(&["null"])?;
    }
    Ok(Comment { on, text: text.filter(|text| !text.is_empty()) })
}
