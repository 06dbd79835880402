//! SET, RESET and SHOW.

use isochrone_catalog::settings::{UNCOMMITTED, isolation_name};
use isochrone_ddl::setting_text;
use isochrone_syntax::ast::{SettingChange, SettingStatement};
use isochrone_types::{Datum, Error, SqlState};

use super::Session;
use super::log::import_snapshot;
use super::run::Reply;
use super::utility::Modes;

impl Session {
    pub(super) fn run_setting(&mut self, statement: &SettingStatement) -> Result<Reply, Error> {
        match statement {
            SettingStatement::Change { change, local } => {
                return Ok((self.change_setting(change, *local)?, None));
            }
            SettingStatement::Transaction(modes) => self.set_transaction(Modes::new(modes)?)?,
            SettingStatement::Snapshot(name) => self.set_transaction(import_snapshot(name)?)?,
            SettingStatement::Characteristics { modes, local } => {
                self.set_characteristics(Modes::new(modes)?, *local)?
            }
            SettingStatement::Show(Some(name)) => {
                return Ok(("SHOW", Some(vec![vec![self.show(name)?.into()]])));
            }
            SettingStatement::Show(None) => {
                let transaction = self.block.characteristics(&self.settings);
                let row = |[name, value, description]: [&str; 3]| {
                    [name, transaction.get(name).unwrap_or(value), description].map(Datum::text).to_vec()
                };
                return Ok(("SHOW", Some(self.settings.all().map(row).collect())));
            }
        }
        Ok(("SET", None))
    }

    fn change_setting(&mut self, change: &SettingChange, local: bool) -> Result<&'static str, Error> {
        let (name, value) = match change {
            SettingChange::Set(name, values) => (name, Some(setting_text(name, values)?)),
            SettingChange::Default(name) => (name, None),
            SettingChange::FromCurrent(name) => (name, Some(self.show(name)?)),
            SettingChange::Reset(name) => {
                self.settings.set_checked(&self.snapshot().roles, name, None, false)?;
                self.settings_changed();
                return Ok("RESET");
            }
            SettingChange::ResetAll => {
                self.settings.reset_all();
                self.settings_changed();
                return Ok("RESET");
            }
        };
        let value = self.names().qualified_setting(name, value.as_deref())?.or(value);
        self.set(name, value.as_deref(), local).map(|()| "SET")
    }

    fn set_transaction(&mut self, modes: Modes) -> Result<(), Error> {
        if self.in_block() {
            return self.set_modes(modes);
        }
        self.warn(
            SqlState::NO_ACTIVE_SQL_TRANSACTION,
            "SET TRANSACTION can only be used in transaction blocks",
        );
        Ok(())
    }

    fn set_characteristics(&mut self, modes: Modes, local: bool) -> Result<(), Error> {
        if modes.as_of.is_some() {
            return Err(Error::unsupported("AS OF SYSTEM TIME for a whole session"));
        }
        let level = |level| if modes.uncommitted { UNCOMMITTED } else { isolation_name(level) };
        let switch = |is_on| if is_on { "on" } else { "off" };
        let values = [
            ("default_transaction_isolation", modes.isolation.map(level)),
            ("default_transaction_deferrable", modes.deferrable.map(switch)),
            ("default_transaction_read_only", modes.read_only.map(switch)),
        ];
        values
            .into_iter()
            .filter(|(_, value)| value.is_some())
            .try_for_each(|(name, value)| self.set(name, value, local))
    }
}
