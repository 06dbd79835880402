//! Many rows of one shape as `jsonb` objects. Each is what `to_jsonb` makes of the row, but names are ordered and quoted once.

use super::{read, write};
use crate::work::Text;
use crate::{Datum, Result, Settings, Type};

/// See the module.
#[derive(Debug)]
pub struct ObjectShape {
    /// In the order of `jsonb`: what stands before the value, its place in a row, and its type.
    members: Vec<(String, usize, Type)>,
}

impl ObjectShape {
    /// For fields of different names, each with its place in a row and its type.
    pub fn new<'a>(
        fields: impl Iterator<Item = (&'a str, usize, Type)>,
        settings: &Settings,
    ) -> Result<Self> {
        let mut fields: Vec<_> = fields.collect();
        fields.sort_unstable_by_key(|(name, ..)| (name.len(), *name));
        let member = |(n, (name, at, ty))| {
            let mut before = Text::new(settings);
            before.push(if n == 0 { "" } else { ", " })?;
            write::string(name, &mut before)?;
            Ok((format!("{}: ", before.as_str()), at, settings.catalog.plain(ty)?))
        };
        fields
            .into_iter()
            .enumerate()
            .map(member)
            .collect::<Result<_>>()
            .map(|members| ObjectShape { members })
    }

    /// The object of a row that has all those places. A value that jsonb cannot hold, such as the json
    /// `"\u0000"`, becomes a string with its JSON text.
    pub fn object(&self, row: &[Datum], settings: &Settings) -> Result<Datum> {
        let mut out = Text::new(settings);
        out.push("{")?;
        for (before, at, ty) in &self.members {
            out.push(before)?;
            match &row[*at] {
                // These are written as jsonb has them.
                value @ (Datum::Null
                | Datum::Bool(_)
                | Datum::Int2(_)
                | Datum::Int4(_)
                | Datum::Int8(_)
                | Datum::Text(_)
                | Datum::Jsonb(_)) => write::value(value, *ty, ",", &mut out)?,
                value => {
                    let mut json = Text::new(settings);
                    write::value(value, *ty, ",", &mut json)?;
                    match read::jsonb(json.as_str(), settings) {
                        Err(e) if matches!(&e.sqlstate.code()[..2], "22" | "54") => {
                            write::string(json.as_str(), &mut out)?
                        }
                        jsonb => write::value(&jsonb?, Type::Jsonb, ",", &mut out)?,
                    }
                }
            }
        }
        out.push("}")?;
        read::canonical(&out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::parse_text;

    #[test]
    fn it_is_what_to_jsonb_gives() {
        let settings = Settings::default();
        let fields = [
            ("zz", Type::Text, "a \"b\"\\\n\u{1}\u{7f}/é"),
            ("b", Type::Int8, "-7"),
            ("a\"", Type::Bool, "t"),
            ("é", Type::Float8, "1e30"),
            ("ab", Type::Json, r#"{"b":1,  "a":[1e2], "b":2}"#),
            ("long name", Type::Jsonb, r#"{"k": null}"#),
            ("c", Type::Date, "2026-01-02"),
        ];
        let mut row: Vec<Datum> =
            fields.iter().map(|(_, ty, text)| parse_text(ty, text, &settings).unwrap()).collect();
        let places = fields.iter().enumerate().map(|(at, (name, ty, _))| (*name, at, *ty));
        let shape = ObjectShape::new(places, &settings).unwrap();
        for null in 0..row.len() {
            let names = fields.iter().map(|(name, ty, _)| ((*name).into(), *ty)).collect();
            let record = crate::containers::record::construct(names, row.clone(), &settings).unwrap();
            let mut json = Text::new(&settings);
            write::value(&record, Type::Record, ",", &mut json).unwrap();
            let (got, want) = (shape.object(&row, &settings).unwrap(), write::finish(json, true).unwrap());
            assert_eq!(format!("{got:?}"), format!("{want:?}"));
            row[null] = Datum::Null;
        }
    }
}
