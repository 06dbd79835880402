//! `plpgsql.extra_errors` and `plpgsql.extra_warnings`.

use crate::setting_text::split_path;

/// A doubtful construct of PL/pgSQL that a session can have reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExtraCheck {
    /// A declaration hides another variable.
    ShadowedVariables,
    /// A query with INTO has more than one row.
    TooManyRows,
    /// A row has more or fewer values than there are targets.
    StrictMultiAssignment,
}

/// In the order of [`ExtraCheck`].
const NAMES: [&str; 3] = ["shadowed_variables", "too_many_rows", "strict_multi_assignment"];

/// The checks that one of the two settings turns on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExtraChecks([bool; NAMES.len()]);

impl ExtraChecks {
    /// From `all`, `none` or a list of names; `None` for anything else.
    pub(super) fn parse(value: &str) -> Option<ExtraChecks> {
        let words = split_path(value);
        match &words[..] {
            [word] if word == "all" || word == "none" => Some(ExtraChecks([word == "all"; NAMES.len()])),
            _ if words.iter().any(|word| !NAMES.contains(&word.as_str())) => None,
            _ => Some(ExtraChecks(NAMES.map(|name| words.iter().any(|word| word == name)))),
        }
    }

    /// Whether this one is among them.
    pub fn has(self, check: ExtraCheck) -> bool {
        self.0[check as usize]
    }
}
