//! A statement without its constants and comments, and a hash of that. Statistics, logs and traces name
//! statements by these.

use std::fmt::Write;
use std::sync::Arc;

use crate::lexer::{Kind, Lexer, Token};

/// Statements that differ only after so many tokens count as one.
const TOKENS_MAX: usize = 8_192;
/// The text is cut after so many bytes.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// See the module.
#[derive(Clone, PartialEq, Debug)]
pub struct Fingerprint {
    /// The same on every node. Case, spacing and the length of a list after IN have no part in it.
    pub id: i64,
    /// It has `$n` in the place of each constant.
    pub text: Arc<str>,
}

fn is_value(token: &Token) -> bool {
    matches!(token.kind, Kind::Number | Kind::String | Kind::BitString | Kind::Parameter | Kind::Invalid(_))
}

/// The tokens that count, each with whether a space precedes it.
fn tokens(sql: &str) -> Vec<(bool, Token<'_>)> {
    let (mut kept, mut end) = (Vec::<(bool, Token)>::new(), 0);
    for token in Lexer::new(sql).take(TOKENS_MAX) {
        let range = token.span().range();
        let mut is_apart = std::mem::replace(&mut end, range.end) < range.start;
        if is_value(&token) {
            if let [.., (_, before), (spaced, sign)] = kept[..]
                && sign.text == "-"
                && (before.kind == Kind::Operator || matches!(before.text, "(" | "," | "="))
            {
                is_apart = spaced;
                kept.pop();
            }
            if let [.., (_, word), (_, open), (_, first), (_, comma)] = kept[..]
                && word.is("in")
                && open.text == "("
                && is_value(&first)
                && comma.text == ","
            {
                kept.pop();
                continue;
            }
        }
        kept.push((is_apart && kept.last().is_some_and(|(_, last)| last.text != "("), token));
    }
    kept
}

impl Fingerprint {
    /// That of any text.
    pub fn of(sql: &str) -> Fingerprint {
        let tokens = tokens(sql);
        let parameters = tokens.iter().filter(|(_, token)| token.kind == Kind::Parameter);
        let mut number = parameters
            .filter_map(|(_, token)| token.text[1..].parse::<u32>().ok())
            .max()
            .map_or(0, u64::from);
        // FNV-1a, which is the same in every release.
        let (mut hash, mut text, mut is_position) = (0xcbf2_9ce4_8422_2325_u64, String::new(), false);
        for (is_apart, token) in tokens {
            is_position = token.is("by") || is_position && (token.kind == Kind::Number || token.text == ",");
            let is_constant = is_value(&token) && !is_position;
            let hashed = if is_constant { "$" } else { token.text };
            for byte in hashed.bytes().chain([0]) {
                let byte = if token.kind == Kind::Word { byte.to_ascii_lowercase() } else { byte };
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
            }
            text.extend(is_apart.then_some(' '));
            if is_constant && token.kind != Kind::Parameter {
                number += 1;
                let _infallible = write!(text, "${number}");
            } else {
                text.push_str(token.text);
            }
        }
        Fingerprint { id: hash.cast_signed(), text: text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_make_no_difference_and_are_not_shown() {
        let first = Fingerprint::of(
            "SELECT a-1 /* x */ FROM t WHERE b = -5 AND c IN ('p', 'q') AND d = $1 ORDER BY 1",
        );
        assert_eq!(&*first.text, "SELECT a-$2 FROM t WHERE b = $3 AND c IN ($4) AND d = $1 ORDER BY 1");
        let same = "select A - 2 from t where b=$1 and c in (3) and d = E'\\n' order by 1";
        assert_eq!(Fingerprint::of(same).id, first.id);
        for (from, to) in [("by 1", "by 2"), ("A -", "\"A\" -"), ("A -", "A +")] {
            assert_ne!(Fingerprint::of(&same.replace(from, to)).id, first.id, "{to}");
        }
        assert_eq!(&*Fingerprint::of("ALTER ROLE r PASSWORD 'open").text, "ALTER ROLE r PASSWORD $1");
    }
}
