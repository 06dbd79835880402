//! The checks that `plpgsql.extra_errors` and `plpgsql.extra_warnings` turn on, and the details of
//! `plpgsql.print_strict_params`. A detached run does not see these settings.

use std::collections::BTreeSet;

use isochrone_catalog::settings::ExtraCheck;
use isochrone_types::{Error, SqlState, Type, text};

use super::frame::{Frame, mismatch};
use super::program::{Program, Target};
use super::statements::{Answer, Runner};
use crate::session::Session;

/// An error shows so many characters of each parameter.
const SHOWN_CHARS_MAX: usize = 1_000;

fn is_on(session: &Session, check: ExtraCheck) -> bool {
    session.settings.extra_errors().has(check) || session.settings.extra_warnings().has(check)
}

/// Fails, or else warns.
fn report(session: &mut Session, check: ExtraCheck, finding: Error) -> Result<(), Error> {
    if session.settings.extra_errors().has(check) {
        return Err(finding);
    }
    session.reporter.raise_notice(&session.settings, "WARNING", finding);
    Ok(())
}

/// Reports the declarations of a new routine that hide another variable.
pub(super) fn check_shadowing(session: &mut Session, program: &Program) -> Result<(), Error> {
    if !is_on(session, ExtraCheck::ShadowedVariables) {
        return Ok(());
    }
    for declared in program.declarations.iter().map(|at| &program.bindings[*at]) {
        session.settings.eval().interrupt.check()?;
        if program.visible(declared.outer).any(|outer| outer.name == declared.name) {
            let message = format!("variable \"{}\" shadows a previously defined variable", declared.name);
            report(session, ExtraCheck::ShadowedVariables, Error::new(SqlState::DUPLICATE_ALIAS, message))?;
        }
    }
    Ok(())
}

impl Frame<'_> {
    /// Whether the session has turned a check on.
    pub fn checks(&self, check: ExtraCheck) -> bool {
        matches!(&self.runner, Runner::Session(session) if is_on(session, check))
    }

    /// Whether the errors of INTO show the parameters of its query.
    pub fn prints_strict_params(&self) -> bool {
        self.program.prints_strict_params.unwrap_or_else(|| {
            matches!(&self.runner, Runner::Session(s) if !s.settings.is_off("plpgsql.print_strict_params"))
        })
    }

    /// Fails with an error about the number of rows in an answer, and adds the parameters if they are wanted.
    pub fn fail_strictly(&self, error: Error, answer: &Answer, is_static: bool) -> Result<(), Error> {
        if !self.prints_strict_params() {
            return Err(error);
        }
        let uses = answer.compiled.iter().filter(|_| is_static).flat_map(|compiled| &compiled.uses);
        let slots = BTreeSet::from_iter(uses.map(|used| used.slot));
        let variables =
            slots.into_iter().map(|slot| (self.program.slots[slot].name.clone(), &self.values[slot]));
        let using = answer.using.iter().zip(1..).map(|(value, number)| (format!("${number}"), value));
        let mut shown = Vec::new();
        for (name, (value, ty)) in variables.chain(using) {
            if value.is_null() {
                shown.push(format!("{name} = NULL"));
                continue;
            }
            let whole = text::try_to_text(value, ty, self.runner.settings())?;
            let start = String::from_iter(whole.chars().take(SHOWN_CHARS_MAX));
            shown.push(format!("{name} = '{}'", start.replace('\'', "''")));
        }
        Err(if shown.is_empty() {
            error
        } else {
            error.with_detail(format!("parameters: {}", shown.join(", ")))
        })
    }

    /// Reports a query with INTO that has a second row.
    pub fn report_second_row(&mut self) -> Result<(), Error> {
        let finding = Error::new(SqlState::TOO_MANY_ROWS, "query returned more than one row");
        report(self.runner.session()?, ExtraCheck::TooManyRows, finding)
    }

    /// Reports a row of so many values, if they do not match its targets.
    pub fn check_value_count(&mut self, targets: &[Target], count: usize) -> Result<(), Error> {
        if !self.checks(ExtraCheck::StrictMultiAssignment) {
            return Ok(());
        }
        let wanted = match targets {
            [Target { slot, path }] if path.is_empty() && self.values[*slot].1.is_row() => {
                let catalog = &self.runner.settings().catalog;
                match catalog.plain(self.program.slots[*slot].ty)? {
                    ty @ Type::Composite(_) => catalog.fields(ty)?.len(),
                    _ => count,
                }
            }
            _ => targets.len(),
        };
        if wanted == count {
            return Ok(());
        }
        let finding = mismatch("number of source and target fields in assignment does not match");
        report(self.runner.session()?, ExtraCheck::StrictMultiAssignment, finding)
    }
}
