//! The regions of databases and the localities of tables.

use crate::ast::{DatabaseOption, Locality, RegionChange};
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// What follows LOCALITY.
    pub(super) fn locality(&mut self) -> Result<Locality> {
        if self.expect_any(&["global", "regional"])? == "global" {
            return Ok(Locality::Global);
        }
        if self.eat("by row") {
            return Ok(Locality::ByRow(self.after("as", Self::word)?));
        }
        self.eat("by table");
        if self.eat("in primary region") {
            return Ok(Locality::InRegion(None));
        }
        Ok(Locality::InRegion(self.after("in", Self::word_or_text)?))
    }

    /// Gives `None` without moving if another change of a database comes next.
    pub(super) fn region_change(&mut self) -> Result<Option<RegionChange>> {
        Ok(Some(if self.eat("primary region") || self.eat("set primary region") {
            self.eat("=");
            RegionChange::Primary(self.word_or_text()?)
        } else if self.eat("add region") {
            RegionChange::Add { if_not_exists: self.eat("if not exists"), region: self.word_or_text()? }
        } else if self.eat("drop region") {
            RegionChange::Drop { if_exists: self.eat("if exists"), region: self.word_or_text()? }
        } else if self.eat("placement") {
            let is_restricted = self.expect_choice(&[("restricted", true), ("default", false)])?;
            RegionChange::Placement { is_restricted }
        } else {
            return Ok(None);
        }))
    }

    /// The same for one clause of CREATE DATABASE.
    pub(super) fn region_options(&mut self) -> Result<Option<Vec<DatabaseOption>>> {
        let (name, values) = if self.eat("primary region") {
            self.eat("=");
            ("primary_region", vec![self.word_or_text()?])
        } else if self.eat("regions") || self.eat("region") {
            self.eat("=");
            ("region", self.list(Self::word_or_text)?)
        } else if self.key_at(1) != "=" && self.eat("survive") {
            let goal = self.expect_choice(&[("zone failure", "zone"), ("region failure", "region")])?;
            ("survive", vec![goal.to_owned()])
        } else if self.key_at(1) != "=" && self.eat("placement") {
            ("placement", vec![self.expect_any(&["restricted", "default"])?.to_owned()])
        } else {
            return Ok(None);
        };
        let option = |value| DatabaseOption { name: name.to_owned(), value: Some(value) };
        Ok(Some(values.into_iter().map(option).collect()))
    }
}
