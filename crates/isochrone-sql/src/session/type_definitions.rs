//! The grammar of domains, composite types and ranges. Type names and expressions are kept as text, for the parser.

use isochrone_ddl::types::{AttributeChange, DomainChange, TypeAction, TypeStatement, check_collation};
use isochrone_syntax::compile;
use isochrone_types::{Error, SqlState};
use sqlparser::tokenizer::Token;

use super::utility::{Statement, Tokens};

/// Attributes, constraints or names in one statement; more are 54011.
const ITEMS_MAX: usize = 1_600;
/// Words that end a type name or a default.
const CLAUSES: [&str; 8] =
    ["constraint", "check", "not", "null", "default", "collate", "cascade", "restrict"];
/// Constraints that only tables have.
const OF_TABLES: [&str; 3] = ["unique", "primary", "references"];

/// CREATE, ALTER or DROP of a TYPE or DOMAIN; `None` for what concerns enums alone, or no type.
pub(super) fn parse(text: &str) -> Result<Option<Statement>, Error> {
    let t = &mut Tokens::new(text)?;
    let (verb, kind) = (t.ident()?, t.ident()?);
    let is_domain = kind == "domain";
    if !is_domain && kind != "type" {
        return Ok(None);
    }
    let action = match verb.as_str() {
        "drop" => TypeAction::Drop {
            if_exists: t.eat(&["if", "exists"]),
            names: list(t, Tokens::name)?,
            cascade: cascade(t),
        },
        "create" if is_domain => {
            let (name, _, base, mut clauses) = (t.name()?, t.eat(&["as"]), type_name(t)?, Vec::new());
            while t.peek().is_some() {
                check_length(clauses.len())?;
                clauses.push(constraint(t)?);
                collation(t)?;
            }
            TypeAction::CreateDomain(name, base, clauses)
        }
        "create" => {
            let name = t.name()?;
            if t.eat(&["as", "enum"]) {
                return Ok(None);
            } else if t.eat(&["as", "range"]) {
                TypeAction::CreateRange(
                    name,
                    bracketed(t, |t| Ok((t.ident()?, t.expect_token(&Token::Eq).and_then(|()| phrase(t))?)))?,
                )
            } else if t.eat(&["as"]) {
                TypeAction::CreateComposite(
                    name,
                    bracketed(t, |t| Ok(AttributeChange::Add(t.ident()?, type_name(t)?)))?,
                )
            } else {
                return Err(Error::unsupported("CREATE TYPE of a base or shell type"));
            }
        }
        _ => {
            let name = t.name()?;
            if matches!(t.word_at(1).as_deref(), Some("to" | "schema")) {
                t.rewind(1);
                let alter = super::definitions::alter_relation(t)?.ok_or_else(|| t.unexpected())?;
                return t.end().map(|()| Some(Statement::AlterRelation(Box::new(alter))));
            } else if is_domain {
                TypeAction::AlterDomain(name, domain_change(t)?)
            } else if t.word_at(1).as_deref() == Some("attribute") {
                TypeAction::AlterComposite(name, list(t, attribute_change)?)
            } else {
                return Ok(None);
            }
        }
    };
    t.end()?;
    Ok(Some(Statement::Type(Box::new(TypeStatement {
        tag: format!("{verb} {kind}").to_uppercase(),
        is_domain,
        action,
    }))))
}

fn check_length(items: usize) -> Result<(), Error> {
    if items == ITEMS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_COLUMNS,
            format!("this list can have at most {ITEMS_MAX} entries"),
        ));
    }
    compile::step();
    Ok(())
}

fn list<'a, T>(
    t: &mut Tokens<'a>,
    item: impl Fn(&mut Tokens<'a>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let mut items = vec![item(t)?];
    while t.eat_token(&Token::Comma) {
        check_length(items.len())?;
        items.push(item(t)?);
    }
    Ok(items)
}

fn bracketed<'a, T>(
    t: &mut Tokens<'a>,
    item: impl Fn(&mut Tokens<'a>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    t.expect_token(&Token::LParen)?;
    let items = if t.peek() == Some(&Token::RParen) { Vec::new() } else { list(t, item)? };
    t.expect_token(&Token::RParen).map(|()| items)
}

/// The text of one token at least, up to a comma, a closing bracket or a clause.
fn phrase(t: &mut Tokens) -> Result<String, Error> {
    let (from, mut depth) = (t.position_now(), 0);
    while let Some(token) = t.peek() {
        match (token, t.peek_word().unwrap_or_default().as_str()) {
            (Token::Comma | Token::RParen, _) if depth == 0 => break,
            (_, word)
                if depth == 0
                    && t.position_now() > from
                    && (CLAUSES.contains(&word) || OF_TABLES.contains(&word)) =>
            {
                break;
            }
            (Token::LParen | Token::LBracket, _) | (_, "case") => depth += 1,
            (Token::RParen | Token::RBracket, _) | (_, "end") => depth -= 1,
            _ => {}
        }
        t.next();
    }
    match t.position_now() {
        to if to == from => Err(t.unexpected()),
        to => Ok(t.source(from..to)[..t.end_before(to) - t.byte(from)].to_owned()),
    }
}

fn collation(t: &mut Tokens) -> Result<(), Error> {
    if t.eat(&["collate"]) { check_collation(&t.name()?) } else { Ok(()) }
}

fn type_name(t: &mut Tokens) -> Result<String, Error> {
    let name = phrase(t)?;
    collation(t).map(|()| name)
}

fn cascade(t: &mut Tokens) -> bool {
    !t.eat(&["restrict"]) && t.eat(&["cascade"])
}

fn constraint(t: &mut Tokens) -> Result<DomainChange, Error> {
    let name = t.eat(&["constraint"]).then(|| t.ident()).transpose()?;
    Ok(if t.eat(&["not", "null"]) {
        DomainChange::NotNull(true)
    } else if t.eat(&["null"]) {
        DomainChange::NotNull(false)
    } else if t.eat(&["default"]) {
        DomainChange::Default(Some(phrase(t)?))
    } else if t.eat(&["check"]) && t.peek() == Some(&Token::LParen) {
        DomainChange::Check { name, condition: phrase(t)?, not_valid: t.eat(&["not", "valid"]) }
    } else {
        return Err(t.unexpected());
    })
}

fn domain_change(t: &mut Tokens) -> Result<DomainChange, Error> {
    Ok(if t.eat(&["drop", "default"]) {
        DomainChange::Default(None)
    } else if t.eat(&["drop", "not", "null"]) {
        DomainChange::NotNull(false)
    } else if t.eat(&["drop", "constraint"]) {
        let (if_exists, name, _nothing_depends) = (t.eat(&["if", "exists"]), t.ident()?, cascade(t));
        DomainChange::Drop(name, if_exists)
    } else if t.eat(&["rename", "constraint"]) {
        DomainChange::Rename(t.ident()?, t.expect(&["to"]).and_then(|()| t.ident())?)
    } else if t.eat(&["validate", "constraint"]) {
        DomainChange::Validate(t.ident()?)
    } else {
        t.expect(&[if matches!(t.word_at(1).as_deref(), Some("default" | "not")) { "set" } else { "add" }])?;
        constraint(t)?
    })
}

fn attribute_change(t: &mut Tokens) -> Result<AttributeChange, Error> {
    let change = if t.eat(&["add", "attribute"]) {
        AttributeChange::Add(t.ident()?, type_name(t)?)
    } else if t.eat(&["drop", "attribute"]) {
        let if_exists = t.eat(&["if", "exists"]);
        AttributeChange::Drop(t.ident()?, if_exists)
    } else if t.eat(&["rename", "attribute"]) {
        AttributeChange::Rename(t.ident()?, t.expect(&["to"]).and_then(|()| t.ident())?)
    } else {
        t.expect(&["alter", "attribute"])?;
        let (name, _, ()) = (t.ident()?, t.eat(&["set", "data"]), t.expect(&["type"])?);
        AttributeChange::Retype(name, type_name(t)?)
    };
    // It concerns typed tables, of which there are none.
    cascade(t);
    Ok(change)
}
