//! Refuses the patterns of a template that would need a locale other than C.

use crate::{Error, Result, Settings};

/// Fails with 0A000 if a template for dates asks for translated names.
pub(super) fn check_dates(template: &str, settings: &Settings) -> Result<()> {
    check(settings.foreign_locales.time, template, "TM", "lc_time")
}

/// Fails with 0A000 if a template for numbers asks for the locale's separators or currency symbol.
pub(super) fn check_numbers(template: &str, settings: &Settings) -> Result<()> {
    check(settings.foreign_locales.numeric, template, "D", "lc_numeric")?;
    check(settings.foreign_locales.numeric, template, "G", "lc_numeric")?;
    check(settings.foreign_locales.monetary, template, "L", "lc_monetary")
}

fn check(is_foreign: bool, template: &str, pattern: &str, setting: &str) -> Result<()> {
    if !is_foreign {
        return Ok(());
    }
    // Escapes end no quoted text, and PL and SG are patterns of their own.
    let plain = ["\\\\", "\\\"", "PL", "SG"]
        .iter()
        .fold(template.to_ascii_uppercase(), |text, other| text.replace(other, " "));
    if plain.split('"').step_by(2).any(|unquoted| unquoted.contains(pattern)) {
        return Err(Error::unsupported(format!("the pattern {pattern} with this value of {setting}"))
            .with_hint(format!("Set {setting} to 'C'.")));
    }
    Ok(())
}
