//! SET, RESET and SHOW.

use isochrone_types::{Error, IntervalFields};

use crate::ast::{ExprKind, SettingChange, SettingStatement, SettingValue, Utility};
use crate::parser::{Parser, Result};
use crate::{compile, quote_literal};

const TIME_ZONE: &str = "timezone";

/// The settings that SET spells with keywords, and without TO.
const SET_FORMS: [(&str, &str); 6] = [
    ("time zone", TIME_ZONE),
    ("schema", "search_path"),
    ("names", "client_encoding"),
    ("role", "role"),
    ("session authorization", "session_authorization"),
    ("xml option", "xmloption"),
];

/// The settings that RESET and SHOW spell with keywords.
const SHOW_FORMS: [(&str, &str); 3] = [
    ("time zone", TIME_ZONE),
    ("transaction isolation level", "transaction_isolation"),
    ("session authorization", "session_authorization"),
];

impl Parser<'_> {
    pub(super) fn setting_statement(&mut self) -> Result<Utility> {
        if self.eat("show") {
            return Ok(Utility::Setting(SettingStatement::Show(self.shown_setting()?)));
        }
        if !self.eat("set") {
            return Ok(Utility::Setting(SettingStatement::Change {
                change: self.setting_change()?,
                local: false,
            }));
        }
        if self.eat_setting_form("constraints") {
            let names = if self.eat("all") { Vec::new() } else { self.list(Self::object_name)? };
            let deferred = self.expect_choice(&[("deferred", true), ("immediate", false)])?;
            return Ok(Utility::SetConstraints { names, deferred });
        }
        let local = self.eat_setting_form("local");
        if !local && !self.is_any(&["session authorization", "session characteristics as"]) {
            self.eat_setting_form("session");
        }
        Ok(Utility::Setting(if self.eat("transaction snapshot") {
            SettingStatement::Snapshot(self.string()?)
        } else if self.eat_setting_form("transaction") {
            SettingStatement::Transaction(self.transaction_modes(true)?)
        } else if self.eat("session characteristics as transaction") {
            SettingStatement::Characteristics { modes: self.transaction_modes(true)?, local }
        } else {
            SettingStatement::Change { change: self.after_set()?, local }
        }))
    }

    /// Takes these words, unless the first begins the name of a setting.
    fn eat_setting_form(&mut self, words: &str) -> bool {
        !matches!(self.key_at(1), "to" | "=" | "." | "from") && self.eat(words)
    }

    /// A SET or a RESET of a setting, with its verb.
    pub fn setting_change(&mut self) -> Result<SettingChange> {
        if self.eat("reset") {
            return Ok(self.shown_setting()?.map_or(SettingChange::ResetAll, SettingChange::Reset));
        }
        self.expect("set")?;
        self.after_set()
    }

    /// A name with any number of dots.
    pub(super) fn setting_name(&mut self) -> Result<String> {
        let part = |p: &mut Self| if p.is_string() { Err(p.unexpected()) } else { p.ident() };
        let mut name = part(self)?.value;
        while self.eat(".") {
            compile::step();
            name.extend([".", &part(self)?]);
        }
        Ok(name)
    }

    fn shown_setting(&mut self) -> Result<Option<String>> {
        match self.choose(&SHOW_FORMS) {
            Some(name) => Ok(Some(name.to_owned())),
            None if self.eat("all") => Ok(None),
            None if self.key_at(1) != "." && self.eat_lenient("authorization") => {
                Ok(Some("session_authorization".to_owned()))
            }
            None => self.setting_name().map(Some),
        }
    }

    fn after_set(&mut self) -> Result<SettingChange> {
        if let Some((_, name)) = SET_FORMS.iter().find(|(words, _)| self.eat_setting_form(words)) {
            return self.keyword_setting(name);
        }
        if self.key_at(1) != "." && self.eat_lenient("authorization") {
            return self.keyword_setting("session_authorization");
        }
        if self.eat_setting_form("catalog") {
            let span = self.peek().span();
            self.string()?;
            return Err(self.locate(Error::unsupported("changing the current database"), span));
        }
        let name = self.setting_name()?;
        Ok(match self.expect_any(&["to", "=", "from current"])? {
            "from current" => SettingChange::FromCurrent(name),
            _ if self.eat("default") => SettingChange::Default(name),
            _ => SettingChange::Set(name, self.list(Self::setting_value)?),
        })
    }

    /// What follows one of [`SET_FORMS`].
    fn keyword_setting(&mut self, name: &str) -> Result<SettingChange> {
        if self.is_lenient() && name == "session_authorization" {
            self.eat_any(&["to", "="]);
        }
        let is_default = match name {
            TIME_ZONE => self.eat("local"),
            "client_encoding" => self.is_statement_end(),
            _ => false,
        };
        if is_default || self.eat("default") {
            return Ok(SettingChange::Default(name.to_owned()));
        }
        let values = match name {
            TIME_ZONE if self.key() == "interval" => vec![self.zone_interval()?],
            "xmloption" => vec![SettingValue::Text(self.expect_any(&["document", "content"])?.to_owned())],
            "search_path" if self.is_lenient() => self.list(Self::setting_value)?,
            _ => vec![self.setting_value()?],
        };
        Ok(SettingChange::Set(name.to_owned(), values))
    }

    fn zone_interval(&mut self) -> Result<SettingValue> {
        use IntervalFields::{Hour, HourToMinute, Minute};
        let fields = self.peek_at(2).span();
        match self.typed_constant()? {
            ExprKind::Cast(text, ty)
                if matches!(ty.fields, None | Some(Hour | HourToMinute | Minute))
                    && let Some(text) = text.as_string().map(str::to_owned) =>
            {
                Ok(SettingValue::Interval(text, ty))
            }
            _ => Err(self.error_at("time zone interval must be HOUR or HOUR TO MINUTE", fields)),
        }
    }

    fn setting_value(&mut self) -> Result<SettingValue> {
        if self.is_number() {
            return self.number().map(SettingValue::Number);
        }
        let is_word = !self.is_string();
        let value = self.plain_value()?;
        if !is_word || self.key() != "(" || !self.is_lenient() && value != "bounded" {
            return Ok(SettingValue::Text(value));
        }
        // The freshness of reads has values such as `bounded('5s')`.
        let argument = self
            .bracketed(|p| if p.is_string() { p.string().map(|s| quote_literal(&s)) } else { p.number() })?;
        Ok(SettingValue::Text(format!("{value}({argument})")))
    }
}
