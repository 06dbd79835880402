//! Statements on roles, owners and privileges, from their tokens.

use std::mem::discriminant;

use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::ATTRIBUTES;
use isochrone_ddl::access::{Access, AccessStatement, Grant, Objects, Role, RoleOption, Target};
use isochrone_syntax::compile::check_list;
use isochrone_types::Error;
use sqlparser::tokenizer::{Span, Token};

use super::utility::{Statement, Tokens, default_change};

/// Words for what has an owner.
const KINDS: [&str; 11] = [
    "table",
    "sequence",
    "schema",
    "database",
    "function",
    "procedure",
    "routine",
    "type",
    "domain",
    "view",
    "materialized view",
];
const PLURALS: [(&str, Kind); 7] = [
    ("table", Kind::Table),
    ("sequence", Kind::Sequence),
    ("schema", Kind::Schema),
    ("function", Kind::Routine),
    ("procedure", Kind::Routine),
    ("routine", Kind::Routine),
    ("type", Kind::Type),
];

/// `None`: it is no such statement. `verb` is its first word.
pub(super) fn parse(text: &str, verb: &str) -> Result<Option<Statement>, Error> {
    if !["grant", "revoke", "reassign", "create", "alter", "drop"].contains(&verb) {
        return Ok(None);
    }
    let t = &mut Tokens::new(text)?;
    t.next();
    let noun = t.peek_word().unwrap_or_default();
    let on_role =
        ["role", "user", "group"].contains(&noun.as_str()) && t.word_at(1).as_deref() != Some("mapping");
    let (object, access) = match verb {
        "grant" | "revoke" => match grant(t, verb == "revoke", objects)? {
            access @ Access::Membership(_) => ("role", access),
            access => ("", access),
        },
        "reassign" => {
            t.expect(&["owned", "by"])?;
            let from = list(t, role)?;
            t.expect(&["to"])?;
            ("owned", Access::Reassign(from, role(t)?))
        }
        _ if t.eat(&["policy"]) => ("policy", super::policies::parse(t, verb)?),
        _ if on_role && t.eat(&[&noun]) => ("role", role_statement(t, verb, &noun)?),
        "drop" if t.eat(&["owned", "by"]) => ("owned", Access::DropOwned(list(t, role)?, cascade(t))),
        "alter" if t.eat(&["default", "privileges"]) => ("default privileges", default_privileges(t)?),
        "alter" => {
            let Some(word) = kind(t) else { return Ok(None) };
            let (if_exists, _) = (t.eat(&["if", "exists"]), t.eat(&["only"]));
            let Some(target) = target(t, word).ok().filter(|_| t.eat(&["owner", "to"])) else {
                return Ok(None);
            };
            let access = Access::Owner(target, role(t)?, if_exists);
            if t.peek() == Some(&Token::Comma) {
                return Ok(None);
            }
            (word, access)
        }
        _ => return Ok(None),
    };
    t.end()?;
    let tag = format!("{verb} {object}").trim_end().to_uppercase();
    Ok(Some(Statement::Access(Box::new(AccessStatement { tag, access }))))
}

pub(super) fn list<T>(
    t: &mut Tokens,
    item: impl Fn(&mut Tokens) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let mut items = vec![item(t)?];
    while t.eat_token(&Token::Comma) {
        items.push(item(t)?);
        check_list(items.len())?;
    }
    Ok(items)
}

fn idents(t: &mut Tokens) -> Result<Vec<String>, Error> {
    list(t, |t| t.ident())
}

pub(super) fn cascade(t: &mut Tokens) -> bool {
    !t.eat(&["restrict"]) && t.eat(&["cascade"])
}

pub(super) fn role(t: &mut Tokens) -> Result<Role, Error> {
    let _ = t.eat(&["group"]);
    let Some(Token::Word(word)) = t.peek() else { return Err(t.unexpected()) };
    let role = Role::of(&word.to_ident(Span::empty()));
    t.next();
    Ok(role)
}

fn kind(t: &mut Tokens) -> Option<&'static str> {
    // A table may have such a name.
    let is_name = matches!(t.word_at(1).as_deref(), Some("to" | "from"));
    KINDS.into_iter().find(|kind| !is_name && t.eat(&kind.split(' ').collect::<Vec<_>>()))
}

fn plural(t: &mut Tokens) -> Result<(&'static str, Kind), Error> {
    PLURALS.into_iter().find(|(word, _)| t.eat(&[&format!("{word}s")])).ok_or_else(|| t.unexpected())
}

fn target(t: &mut Tokens, word: &'static str) -> Result<Target, Error> {
    let (from, name) = (t.position_now(), t.name()?);
    let mut depth = 0;
    while depth > 0 || PLURALS.contains(&(word, Kind::Routine)) && t.peek() == Some(&Token::LParen) {
        let token = t.next().ok_or_else(|| t.unexpected())?;
        depth += i64::from(token == Token::LParen) - i64::from(token == Token::RParen);
    }
    Ok(Target(word, name, t.source(from..t.position_now()).to_owned()))
}

fn objects(t: &mut Tokens) -> Result<Objects, Error> {
    if t.eat(&["all"]) {
        let (word, _) = plural(t)?;
        t.expect(&["in", "schema"])?;
        return idents(t).map(|schemas| Objects::InSchemas(word, schemas));
    }
    if let Some(word @ ("foreign" | "language" | "large" | "parameter" | "tablespace")) =
        t.peek_word().as_deref()
        && t.word_at(1).is_some_and(|next| next != "to" && next != "from")
    {
        return Err(Error::unsupported(format!("a privilege ON {}", word.to_uppercase())));
    }
    let word = kind(t).unwrap_or("table");
    list(t, |t| target(t, word)).map(Objects::Named)
}

fn grant(
    t: &mut Tokens,
    revoke: bool,
    on: impl FnOnce(&mut Tokens) -> Result<Objects, Error>,
) -> Result<Access, Error> {
    let mut option = revoke && ["grant", "admin"].iter().any(|word| t.eat(&[word, "option", "for"]));
    let what = list(t, |t| {
        let name = t.ident()?;
        let _ = name == "all" && t.eat(&["privileges"]);
        if !t.eat_token(&Token::LParen) {
            return Ok((name, Vec::new()));
        }
        let columns = idents(t)?;
        t.expect_token(&Token::RParen).map(|()| (name, columns))
    })?;
    let objects = t.eat(&["on"]).then(|| on(t)).transpose()?;
    t.expect(&[if revoke { "from" } else { "to" }])?;
    let grantees = list(t, role)?;
    option |= !revoke && t.eat(&["with", if objects.is_some() { "grant" } else { "admin" }, "option"]);
    let by = t.eat(&["granted", "by"]).then(|| role(t)).transpose()?;
    let grant = Grant { revoke, option, what, grantees, by, cascade: revoke && cascade(t) };
    Ok(match objects {
        Some(objects) => Access::Privileges(grant, objects),
        None => Access::Membership(grant),
    })
}

fn default_privileges(t: &mut Tokens) -> Result<Access, Error> {
    let (mut owners, mut schemas) = (vec![Role::Current], Vec::new());
    for _ in 0..2 {
        if t.eat(&["for", "role"]) || t.eat(&["for", "user"]) {
            owners = list(t, role)?;
        } else if t.eat(&["in", "schema"]) {
            schemas = idents(t)?;
        }
    }
    let revoke = t.peek_word().as_deref() == Some("revoke");
    t.expect(&[if revoke { "revoke" } else { "grant" }])?;
    match grant(t, revoke, |t| Ok(Objects::Future(plural(t)?.1, owners, schemas)))? {
        Access::Membership(_) => Err(t.unexpected()),
        access => Ok(access),
    }
}

fn role_statement(t: &mut Tokens, verb: &str, noun: &str) -> Result<Access, Error> {
    if verb == "drop" {
        let if_exists = t.eat(&["if", "exists"]);
        return Ok(Access::DropRoles(list(t, role)?, if_exists));
    }
    let who = (!t.eat(&["all"])).then(|| role(t)).transpose()?;
    Ok(match (verb, who, t.peek_word().as_deref()) {
        ("create", Some(Role::Named(name)), _) => {
            let login = attribute("login").filter(|_| noun == "user");
            Access::CreateRole(name, login.into_iter().chain(role_options(t)?).collect())
        }
        ("alter", who, Some("in" | "set" | "reset")) => {
            let database = t.eat(&["in", "database"]).then(|| t.ident()).transpose()?;
            Access::Setting(who, database, default_change(t)?)
        }
        ("alter", Some(Role::Named(group)), Some(word @ ("add" | "drop"))) if t.eat(&[word, "user"]) => {
            Access::Membership(Grant {
                revoke: word == "drop",
                option: false,
                by: None,
                cascade: false,
                what: vec![(group, Vec::new())],
                grantees: list(t, role)?,
            })
        }
        ("alter", Some(who), _) if t.eat(&["rename", "to"]) => {
            Access::AlterRole(who, vec![RoleOption::Name(t.ident()?)])
        }
        ("alter", Some(who), _) => Access::AlterRole(who, role_options(t)?),
        _ => return Err(t.unexpected()),
    })
}

fn attribute(word: &str) -> Option<RoleOption> {
    let bare = word.strip_prefix("no").unwrap_or(word);
    ATTRIBUTES.iter().position(|a| *a == bare).map(|at| RoleOption::Attribute(at, bare == word))
}

fn role_options(t: &mut Tokens) -> Result<Vec<RoleOption>, Error> {
    let (mut options, _) = (Vec::new(), t.eat(&["with"]));
    let string = |t: &mut Tokens| t.string().ok_or_else(|| t.unexpected());
    while t.peek().is_some() {
        let _ = t.eat(&["encrypted"]);
        let option = match t.ident()?.as_str() {
            "password" => RoleOption::Password((!t.eat(&["null"])).then(|| string(t)).transpose()?),
            "valid" if t.eat(&["until"]) => RoleOption::ValidUntil(string(t)?),
            "connection" if t.eat(&["limit"]) => match i32::try_from(super::definitions::integer(t)?) {
                Ok(limit @ -1..) => RoleOption::Connections(limit),
                _ => return Err(Error::invalid_parameter("invalid connection limit")),
            },
            "in" if t.eat(&["role"]) || t.eat(&["group"]) => RoleOption::MemberOf(list(t, role)?),
            word @ ("role" | "user" | "admin") => RoleOption::Members(list(t, role)?, word == "admin"),
            word => attribute(word)
                .ok_or_else(|| Error::syntax(format!("unrecognized role option \"{word}\"")))?,
        };
        let repeats = |earlier: &RoleOption| match (earlier, &option) {
            (RoleOption::Attribute(a, _), RoleOption::Attribute(b, _)) => a == b,
            (RoleOption::Members(_, a), RoleOption::Members(_, b)) => a == b,
            (a, b) => discriminant(a) == discriminant(b),
        };
        if options.iter().any(repeats) {
            return Err(Error::syntax("conflicting or redundant options"));
        }
        options.push(option);
    }
    Ok(options)
}

/// Takes ROLE or SESSION AUTHORIZATION behind SET or RESET, and gives the name of that setting.
pub(super) fn setting(t: &mut Tokens) -> Option<String> {
    let session = t.eat(&["session", "authorization"]) || t.eat(&["authorization"]);
    (session || t.eat(&["role"])).then(|| if session { "session_authorization" } else { "role" }.to_owned())
}
