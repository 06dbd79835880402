//! `ltree`, a path of labels, and its two kinds of pattern, `lquery` and `ltxtquery`.
//!
//! A value of each is a version byte and its canonical text. The dot sorts before every character of a label, so
//! the bytes of paths compare label by label.
//!
//! Failure: 42601 for malformed text, 42622 for a long label, 54000 for too many labels.

mod label;
pub(crate) mod lquery;
pub(crate) mod ltxtquery;

use crate::{Datum, Packed, Result, Settings};

pub(crate) fn text(value: &Datum) -> &str {
    super::bytes(value).get(1..).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
}

pub(crate) fn labels(path: &Datum) -> Vec<&str> {
    text(path).split_terminator('.').collect()
}

pub(crate) fn parse(kind: Packed, text: &str, settings: &Settings) -> Result<Datum> {
    crate::text::check_input_length(&crate::Type::Packed(kind), text.len())?;
    label::check_count(text.split('.').count())?;
    match kind {
        Packed::Lquery => Ok(kind.text_value(&lquery::Pattern::parse(text, settings)?.to_string())),
        Packed::Ltxtquery => Ok(kind.text_value(&ltxtquery::Query::parse(text, settings)?.to_string())),
        _ if text.is_empty() => Ok(kind.text_value(text)),
        _ => text.split('.').try_for_each(label::check).map(|()| kind.text_value(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_canonical_text_reads_as_itself(input in r"([!(*]?[aé_]?[@%*)]?(\{1?,?2?\})?[.|& ]?){0,4}") {
            for kind in [Packed::Ltree, Packed::Lquery, Packed::Ltxtquery] {
                if let Ok(first) = parse(kind, &input, &Settings::default()) {
                    assert_eq!(parse(kind, text(&first), &Settings::default()).unwrap(), first);
                }
            }
        }
    }
}
