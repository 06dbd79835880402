//! The grammar of SET, RESET, SHOW and of transaction modes.

use isochrone_kv::Isolation;
use isochrone_syntax::quote_ident;
use isochrone_types::text::{parse_text, to_text};
use isochrone_types::{Error, IntervalFields, IntervalModifier, Type};
use sqlparser::tokenizer::Token;

use super::{Modes, Statement, Tokens};
use crate::session::log::import_snapshot;
use crate::session::{as_of, tables};

pub(super) fn modes(t: &mut Tokens) -> Result<Modes, Error> {
    let mut modes = Modes::default();
    loop {
        if t.eat(&["isolation", "level"]) {
            modes.uncommitted = t.word_at(1).is_some_and(|w| w == "uncommitted");
            modes.isolation = Some(if t.eat(&["serializable"]) {
                Isolation::Serializable
            } else if t.eat(&["repeatable", "read"]) {
                Isolation::RepeatableRead
            } else if t.eat(&["read", "committed"]) || t.eat(&["read", "uncommitted"]) {
                Isolation::ReadCommitted
            } else {
                return Err(t.unexpected());
            });
        } else if t.eat(&["read", "only"]) {
            modes.read_only = Some(true);
        } else if t.eat(&["read", "write"]) {
            modes.read_only = Some(false);
        } else if t.eat(&["deferrable"]) {
            modes.deferrable = Some(true);
        } else if t.eat(&["not", "deferrable"]) {
            modes.deferrable = Some(false);
        } else if let Some(as_of) = as_of::clause(t)? {
            modes.as_of = Some(as_of);
        } else if t.eat_token(&Token::Comma) {
        } else {
            if modes.as_of.is_some() && modes.read_only == Some(false) {
                return Err(Error::syntax("AS OF SYSTEM TIME specified with READ WRITE mode"));
            }
            return Ok(modes);
        }
    }
}

pub(super) fn chain(t: &mut Tokens) -> Result<bool, Error> {
    let _ = t.eat(&["transaction"]) || t.eat(&["work"]);
    if t.eat(&["and", "no", "chain"]) {
        return Ok(false);
    }
    Ok(t.eat(&["and", "chain"]))
}

/// The words between TO or = and the end, as the value of that setting.
fn values(t: &mut Tokens, name: &str) -> Result<Option<String>, Error> {
    if t.eat(&["default"]) {
        return Ok(None);
    }
    let mut items: Vec<(String, bool)> = Vec::new();
    loop {
        let minus = t.eat_token(&Token::Minus);
        if !minus {
            let _ = t.eat_token(&Token::Plus);
        }
        match t.next() {
            Some(Token::Number(n, _)) => items.push((format!("{}{n}", if minus { "-" } else { "" }), false)),
            Some(Token::SingleQuotedString(s) | Token::EscapedStringLiteral(s)) if !minus => {
                items.push((s, false));
            }
            Some(Token::DollarQuotedString(s)) if !minus => items.push((s.value, false)),
            // bounded('5s')
            Some(Token::Word(w)) if !minus && w.quote_style.is_none() && t.peek() == Some(&Token::LParen) => {
                let arguments = t.bracketed()?;
                items.push((format!("{}({})", w.value.to_lowercase(), arguments.join(", ")), false));
            }
            Some(Token::Word(w)) if !minus => match w.quote_style {
                Some(_) => items.push((w.value, true)),
                None => items.push((w.value.to_lowercase(), false)),
            },
            _ => {
                t.at = t.at.saturating_sub(1);
                return Err(t.unexpected());
            }
        }
        if !t.eat_token(&Token::Comma) {
            break;
        }
    }
    if name.eq_ignore_ascii_case("search_path") {
        // A list of identifiers: one in quotes is one, whatever is in it.
        let items: Vec<String> = items.into_iter().map(|(s, _)| quote_ident(&s)).collect();
        return Ok(Some(items.join(", ")));
    }
    let many = items.len() > 1;
    let quote = |(s, quoted): (String, bool)| {
        if quoted && (many || s.contains([',', ' '])) { format!("\"{}\"", s.replace('"', "\"\"")) } else { s }
    };
    Ok(Some(items.into_iter().map(quote).collect::<Vec<_>>().join(", ")))
}

fn dotted(t: &mut Tokens) -> Result<String, Error> {
    Ok(t.name()?.to_string())
}

pub(super) fn set(t: &mut Tokens) -> Result<Statement, Error> {
    if t.eat(&["transaction"]) {
        if t.eat(&["snapshot"]) {
            let name = t.string().ok_or_else(|| t.unexpected())?;
            return import_snapshot(&name).map(Statement::SetTransaction);
        }
        return Ok(Statement::SetTransaction(modes(t)?));
    }
    if t.eat(&["session", "characteristics", "as", "transaction"]) {
        return Ok(Statement::SetCharacteristics(modes(t)?));
    }
    if t.eat(&["constraints"]) {
        return tables::set_constraints(t);
    }
    let local = t.eat(&["local"]);
    if !local {
        let _ = t.eat(&["session"]);
    }
    if let Some(name) = crate::session::roles::setting(t) {
        let _ = t.eat_token(&Token::Eq) || t.eat(&["to"]);
        let value = (!t.eat(&["default"])).then(|| t.string().map_or_else(|| t.ident(), Ok)).transpose()?;
        return Ok(Statement::Set { name, value, local });
    }
    if t.eat(&["time", "zone"]) {
        let value = if t.eat(&["local"]) || t.eat(&["default"]) {
            None
        } else if t.eat(&["interval"]) {
            Some(interval_east(t)?)
        } else {
            values(t, "TimeZone")?
        };
        return Ok(Statement::Set { name: "TimeZone".to_string(), value, local });
    }
    if t.eat(&["names"]) {
        let value = if t.at == t.tokens.len() { None } else { values(t, "client_encoding")? };
        return Ok(Statement::Set { name: "client_encoding".to_string(), value, local });
    }
    if t.eat(&["schema"]) {
        let name = "search_path".to_string();
        return Ok(Statement::Set { value: values(t, &name)?, name, local });
    }
    let name = dotted(t)?;
    if !(t.eat_token(&Token::Eq) || t.eat(&["to"])) {
        return Err(t.unexpected());
    }
    Ok(Statement::Set { value: values(t, &name)?, name, local })
}

/// `(p) '-08:00' hour to minute`, as the setting takes it.
fn interval_east(t: &mut Tokens) -> Result<String, Error> {
    let mut digits = None;
    if t.eat_token(&Token::LParen) {
        digits = Some(u8::try_from(t.number()?).unwrap_or(u8::MAX));
        t.expect_token(&Token::RParen)?;
    }
    let text = t.string().ok_or_else(|| t.unexpected())?;
    let fields = if digits.is_some() || !t.eat(&["hour"]) {
        None
    } else if t.eat(&["to", "minute"]) {
        Some(IntervalFields::HourToMinute)
    } else {
        Some(IntervalFields::Hour)
    };
    let ty = Type::Interval(IntervalModifier::new(fields, digits));
    let settings = isochrone_types::Settings::default();
    let value = parse_text(&ty, &text, &settings)?;
    Ok(format!("INTERVAL '{}'", to_text(&value, &ty, &settings)))
}

pub(super) fn reset(t: &mut Tokens) -> Result<Statement, Error> {
    if t.eat(&["all"]) {
        return Ok(Statement::Reset(None));
    }
    if let Some(name) = crate::session::roles::setting(t) {
        return Ok(Statement::Reset(Some(name)));
    }
    if t.eat(&["time", "zone"]) {
        return Ok(Statement::Reset(Some("TimeZone".to_string())));
    }
    Ok(Statement::Reset(Some(dotted(t)?)))
}

pub(super) fn show(t: &mut Tokens) -> Result<Statement, Error> {
    if t.eat(&["all"]) {
        return Ok(Statement::ShowAll);
    }
    if t.eat(&["time", "zone"]) {
        return Ok(Statement::Show("TimeZone".to_string()));
    }
    if t.eat(&["transaction", "isolation", "level"]) {
        return Ok(Statement::Show("transaction_isolation".to_string()));
    }
    if t.eat(&["session", "authorization"]) {
        return Ok(Statement::Show("session_authorization".to_string()));
    }
    if t.eat(&["shards", "from", "table"]) {
        return Ok(Statement::ShowShards(t.name()?));
    }
    Ok(Statement::Show(dotted(t)?))
}
