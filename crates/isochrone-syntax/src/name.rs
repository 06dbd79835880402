//! Names that may be qualified by a schema and a database.

use std::fmt;

use isochrone_types::strings::unicode;
use isochrone_types::{Error, SqlState};

use crate::IDENTIFIER_BYTES_MAX;

/// A possibly qualified name, folded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Name {
    /// Database, if given.
    pub database: Option<String>,
    /// Schema, if given.
    pub schema: Option<String>,
    /// Name.
    pub name: String,
}

impl Name {
    /// A name from its parts, the last one being the name itself.
    pub fn from_parts(mut parts: Vec<String>) -> Result<Name, Error> {
        if parts.len() > 3 {
            let shown = parts.join(".");
            return Err(Error::syntax(format!("improper relation name (too many dotted names): {shown}")));
        }
        let name = parts.pop().ok_or_else(|| Error::syntax("a name is missing"))?;
        Ok(Name { schema: parts.pop(), database: parts.pop(), name })
    }

    /// A name without a schema.
    pub fn bare(name: impl Into<String>) -> Name {
        Name { database: None, schema: None, name: name.into() }
    }

    /// A name in a schema.
    pub fn qualified(schema: impl Into<String>, name: impl Into<String>) -> Name {
        Name { schema: Some(schema.into()), ..Name::bare(name) }
    }

    /// The name in a text, as `regclass` reads it: dotted, folded where it is not quoted. 42602 for what is none.
    pub fn parse(text: &str) -> Result<Name, Error> {
        let invalid = || Error::new(SqlState::INVALID_NAME, "invalid name syntax");
        let mut parts = Vec::new();
        let mut rest = text.trim();
        loop {
            let mut part = String::new();
            if let Some(mut quoted) = rest.strip_prefix('"') {
                loop {
                    let end = quoted.find('"').ok_or_else(invalid)?;
                    part.push_str(&quoted[..end]);
                    quoted = &quoted[end + 1..];
                    match quoted.strip_prefix('"') {
                        Some(more) => {
                            part.push('"');
                            quoted = more;
                        }
                        None => break,
                    }
                }
                rest = quoted;
            } else {
                let end = rest
                    .find(|c: char| c == '.' || c == '"' || unicode::is_whitespace(c))
                    .unwrap_or(rest.len());
                part = unicode::lowercase(&rest[..end]);
                rest = &rest[end..];
            }
            if part.is_empty() {
                return Err(invalid());
            }
            parts.push(part);
            match rest.trim_start().strip_prefix('.') {
                Some(more) => rest = more.trim_start(),
                None if rest.trim().is_empty() => return Name::from_parts(parts),
                None => return Err(invalid()),
            }
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in self.database.iter().chain(&self.schema) {
            write!(f, "{part}.")?;
        }
        f.write_str(&self.name)
    }
}

/// `{a}_{b}_{suffix}`, cut so that it fits an identifier.
pub fn made_name(table: &str, columns: &str, suffix: &str) -> String {
    let room = IDENTIFIER_BYTES_MAX.saturating_sub(suffix.len() + 1 + usize::from(!columns.is_empty()));
    let (mut a, mut b) = (table.to_string(), columns.to_string());
    while a.len() + b.len() > room {
        // The longer part gives way, as in PostgreSQL's makeObjectName.
        if a.len() > b.len() {
            a.pop()
        } else {
            b.pop()
        };
    }
    if b.is_empty() { format!("{a}_{suffix}") } else { format!("{a}_{b}_{suffix}") }
}

/// A name of [`made_name`] with a number behind its suffix, cut so that it still fits.
pub fn numbered(name: &str, number: u64) -> String {
    let (head, suffix) = name.rsplit_once('_').unwrap_or((name, ""));
    made_name(head, "", &format!("{suffix}{number}"))
}
