//! What `check` has found, each with its remedy.

use std::fmt::Display;

use crate::context::Context;
use crate::text::listed;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The migration cannot work.
    Error,
    /// The migration can work without this object, if the user agrees.
    Unsupported,
    /// Something behaves differently, or is left to the user.
    Warning,
}

#[derive(Default)]
pub struct Findings(Vec<(Severity, String, String)>);

impl Findings {
    pub fn add(&mut self, severity: Severity, what: impl Into<String>, remedy: impl Into<String>) {
        self.0.push((severity, what.into(), remedy.into()));
    }

    /// Adds one finding for all these objects, if there are any.
    pub fn add_all(&mut self, severity: Severity, what: &str, objects: &[impl Display], remedy: &str) {
        if !objects.is_empty() {
            self.add(severity, format!("{what}: {}", listed(objects)), remedy);
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    fn count(&self, severity: Severity) -> usize {
        self.0.iter().filter(|finding| finding.0 == severity).count()
    }

    pub fn allow_start(&self, skips_unsupported: bool) -> bool {
        self.count(Severity::Error) == 0 && (skips_unsupported || self.count(Severity::Unsupported) == 0)
    }

    pub fn print(&mut self, cx: &Context, skips_unsupported: bool) {
        self.0.sort_by_key(|finding| finding.0);
        for (severity, what, remedy) in &self.0 {
            let word = match severity {
                Severity::Error => "error",
                Severity::Unsupported => "unsupported",
                Severity::Warning => "warning",
            };
            cx.say(format!("{word}: {what}\n  remedy: {remedy}"));
        }
        let [errors, unsupported, warnings] =
            [Severity::Error, Severity::Unsupported, Severity::Warning].map(|severity| self.count(severity));
        cx.say(format!("Errors: {errors}. Unsupported: {unsupported}. Warnings: {warnings}."));
        if unsupported > 0 && !skips_unsupported {
            cx.say("With --skip-unsupported, the migration goes on without what is unsupported.");
        }
    }
}
