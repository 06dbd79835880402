//! Our own statements about zones, shards and the settings of the cluster.

use crate::ast::{Expr, Ident, PlacementStatement, Zone};
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// Gives `None` without moving if another kind of statement comes next.
    pub(super) fn placement(&mut self) -> Result<Option<PlacementStatement>> {
        Ok(Some(match self.key() {
            "alter" => return self.alter_placement(),
            "set" if self.eat("set cluster setting") => {
                let (name, value) = self.zone_assignment()?;
                PlacementStatement::SetClusterSetting(name, value)
            }
            "reset" if self.eat("reset cluster setting") => {
                PlacementStatement::SetClusterSetting(self.setting_name()?, None)
            }
            "show" => return self.show_placement(),
            _ => return Ok(None),
        }))
    }

    fn show_placement(&mut self) -> Result<Option<PlacementStatement>> {
        Ok(Some(if self.eat("show cluster setting") {
            PlacementStatement::ShowClusterSetting(self.setting_name()?)
        } else if self.eat("show cluster settings") || self.eat("show all cluster settings") {
            PlacementStatement::ShowZone(Zone::Cluster)
        } else if self.eat("show zone configuration") {
            self.expect_any(&["from", "for"])?;
            PlacementStatement::ShowZone(self.zone()?)
        } else if self.eat("show regions from database") {
            PlacementStatement::ShowDatabaseRegions(self.optional_database()?)
        } else if self.eat("show regions from cluster") || self.key_at(2) != "." && self.eat("show regions") {
            PlacementStatement::ShowClusterRegions
        } else if self.eat("show survival goal from database") {
            PlacementStatement::ShowSurvivalGoal(self.optional_database()?)
        } else if self.eat("show survival goal") {
            PlacementStatement::ShowSurvivalGoal(None)
        } else if self.key_at(2) != "." && self.eat("show localities") {
            PlacementStatement::ShowLocalities
        } else if self.eat("show partitions from table") {
            PlacementStatement::ShowPartitions(self.object_name()?)
        } else if self.eat("show shards from table") {
            PlacementStatement::ShowShards(self.object_name()?)
        } else {
            return Ok(None);
        }))
    }

    fn optional_database(&mut self) -> Result<Option<Ident>> {
        (!self.is_statement_end()).then(|| self.ident()).transpose()
    }

    fn alter_placement(&mut self) -> Result<Option<PlacementStatement>> {
        if self.eat("alter shard") {
            let shard = self.integer()?;
            self.expect("transfer leader to")?;
            return Ok(Some(PlacementStatement::TransferLeader { shard, node: self.integer()? }));
        }
        let mut after_name = 3;
        while self.key_at(after_name) == "." {
            after_name += 2;
        }
        let is_ours = match self.key_at(1) {
            "range" | "partition" => true,
            "table" | "index" | "database" if self.key_at(2) != "only" => {
                ["configure", "survive", "split", "unsplit"].iter().any(|verb| self.is_at(after_name, verb))
            }
            _ => false,
        };
        if !is_ours {
            return Ok(None);
        }
        self.advance();
        Ok(Some(match self.zone()? {
            Zone::Database(name) if self.eat("survive") => PlacementStatement::Survive(
                name,
                self.expect_choice(&[("zone failure", "zone"), ("region failure", "region")])?,
            ),
            Zone::Relation(name) if self.eat("split") => {
                PlacementStatement::Split(name, self.split_points()?)
            }
            Zone::Relation(name) if self.eat("unsplit") => PlacementStatement::Unsplit(
                name,
                if self.eat("all") { Vec::new() } else { self.split_points()? },
            ),
            zone if self.eat("configure zone discard") => PlacementStatement::Discard(zone),
            zone => {
                self.expect("configure zone using")?;
                PlacementStatement::Configure(zone, self.list(Self::zone_assignment)?)
            }
        }))
    }

    fn split_points(&mut self) -> Result<Vec<Vec<Expr>>> {
        self.expect("at values")?;
        self.list(|p| p.bracketed_list(Self::expr))
    }

    fn zone(&mut self) -> Result<Zone> {
        Ok(match self.expect_any(&["database", "table", "index", "partition", "range default"])? {
            "database" => Zone::Database(self.ident()?),
            "table" | "index" => Zone::Relation(self.object_name()?),
            "partition" => {
                let partition = self.ident()?;
                self.expect_any(&["of table", "of index"])?;
                Zone::Partition(partition, self.object_name()?)
            }
            _ => Zone::Cluster,
        })
    }

    fn zone_assignment(&mut self) -> Result<(String, Option<String>)> {
        let name = self.setting_name()?;
        self.expect_any(&["=", "to"])?;
        if self.eat("default") {
            return Ok((name, None));
        }
        if let Some(truth) = ["true", "false"].into_iter().find(|truth| self.eat(truth)) {
            return Ok((name, Some(truth.into())));
        }
        Ok((name, Some(if self.is_string() { self.string()? } else { self.integer::<u64>()?.to_string() })))
    }
}
