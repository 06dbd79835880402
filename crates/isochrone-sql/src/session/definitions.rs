//! DDL that the parser does not know, from its tokens: databases, ALTER SEQUENCE, SET SCHEMA.

use isochrone_types::{Error, Type};
use sqlparser::tokenizer::Token;

use super::utility::{Tokens, type_named};
use crate::ddl::{AlterRelation, DatabaseStatement, RelationChange, SequenceChange};

/// `CREATE DATABASE name [WITH] [option [=] value] ..`
pub(super) fn create_database(t: &mut Tokens) -> Result<DatabaseStatement, Error> {
    let (name, mut template) = (t.ident()?, None);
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
            "template" if lower != "default" => template = Some(value),
            "encoding" if !["utf8", "utf-8", "unicode", "default", "6"].contains(&lower.as_str()) => {
                return Err(Error::unsupported(format!("database encoding {value}")));
            }
            "connection" if !minus => return Err(Error::unsupported("CONNECTION LIMIT")),
            "allow_connections" if crate::settings::parse_bool(&lower) != Some(true) => {
                return Err(Error::unsupported("ALLOW_CONNECTIONS false"));
            }
            "lc_collate" | "locale" | "lc_ctype" | "icu_locale" | "locale_provider" | "strategy" => {}
            "owner" | "encoding" | "template" | "tablespace" | "connection" | "allow_connections"
            | "is_template" | "oid" | "collation_version" => {}
            _ => return Err(Error::syntax(format!("option \"{option}\" not recognized"))),
        }
    }
    Ok(DatabaseStatement::Create { name, template })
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

/// ALTER SEQUENCE, and ALTER TABLE .. SET SCHEMA; `None`: something else.
pub(super) fn alter_relation(t: &mut Tokens) -> Result<Option<AlterRelation>, Error> {
    let kind = match t.peek_word().as_deref() {
        Some("table") => "TABLE",
        Some("sequence") => "SEQUENCE",
        Some("type") => "TYPE",
        _ => return Ok(None),
    };
    t.next();
    let if_exists = t.eat(&["if", "exists"]);
    let _ = kind == "TABLE" && t.eat(&["only"]);
    let name = t.name()?;
    let change = if t.eat(&["set", "schema"]) {
        RelationChange::Schema(t.ident()?)
    } else if kind == "TABLE" {
        return Ok(None);
    } else if t.eat(&["rename", "to"]) {
        RelationChange::Name(t.ident()?)
    } else if t.eat(&["owner", "to"]) {
        t.ident()?;
        RelationChange::Nothing
    } else if kind == "TYPE" {
        return Ok(None);
    } else if t.eat(&["set", "logged"]) || t.eat(&["set", "unlogged"]) {
        RelationChange::Nothing
    } else {
        RelationChange::Sequence(sequence_options(t)?)
    };
    Ok(Some(AlterRelation { kind, if_exists, name, change }))
}

fn integer(t: &mut Tokens) -> Result<i64, Error> {
    let minus = t.eat_token(&Token::Minus);
    let n = i128::from(t.number()?);
    i64::try_from(if minus { -n } else { n }).map_err(|_| t.unexpected())
}

fn sequence_options(t: &mut Tokens) -> Result<SequenceChange, Error> {
    let mut change = SequenceChange::default();
    if t.peek().is_none() {
        return Err(t.unexpected());
    }
    while t.peek().is_some() {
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
            let mut parts = vec![t.ident()?];
            while t.eat_token(&Token::Period) {
                parts.push(t.ident()?);
            }
            change.owned_by = Some(parts);
        } else {
            return Err(t.unexpected());
        }
    }
    Ok(change)
}
