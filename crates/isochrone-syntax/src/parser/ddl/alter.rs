//! ALTER of tables, indexes, sequences and views.

use isochrone_types::Error;

use crate::ast::{
    AlterRelation, ColumnAction, ConstraintAttributes, ListPartitions, NewType, ObjectChange, ObjectKind,
    Relation, RelationAction as Action, ReplicaIdentity, WhichTriggers,
};
use crate::lexer::Kind;
use crate::parser::{Parser, Result};
use crate::spellings::ddl::{DETACH_MODES, FIRINGS, IDENTITY_KINDS};

impl Parser<'_> {
    pub(super) fn alter_relation(&mut self, kind: ObjectKind) -> Result<AlterRelation> {
        let is_table = kind == ObjectKind::Table;
        let mut concurrently = is_table && self.eat("concurrently");
        let if_exists = self.eat("if exists");
        let relation = match kind {
            ObjectKind::Table => self.relation()?,
            _ => Relation { name: self.object_name()?, only: false },
        };
        if !concurrently && let Some(action) = self.sole_action(kind)? {
            return Ok(AlterRelation { kind, if_exists, relation, actions: vec![action], concurrently });
        }
        let actions = self.list(Self::relation_action)?;
        concurrently = concurrently || is_table && self.eat("concurrently");
        Ok(AlterRelation { kind, if_exists, relation, actions, concurrently })
    }

    /// An action that cannot stand beside others.
    fn sole_action(&mut self, kind: ObjectKind) -> Result<Option<Action>> {
        let (start, is_table) = (self.index(), kind == ObjectKind::Table);
        let has_partitions = is_table || kind == ObjectKind::Index;
        Ok(Some(match self.key() {
            "rename" if !self.is_lenient() => self.rename_action()?,
            "rename" | "owner" => return Ok(None),
            "set" if is_table && self.eat("set locality") => Action::Locality(self.locality()?),
            "attach" if has_partitions => Action::Attach(
                self.qualified_after("attach partition")?,
                is_table.then(|| self.partition_bound()).transpose()?,
            ),
            "detach" if is_table => {
                Action::Detach(self.qualified_after("detach partition")?, self.choose(&DETACH_MODES))
            }
            "partition" if has_partitions && self.eat("partition by") => {
                match self.eat_any(&["nothing", "range"]) {
                    Some("nothing") => Action::PartitionBy(ListPartitions::default()),
                    Some(_) => Action::Unsupported(self.unsupported_rest(start, "PARTITION BY RANGE")?),
                    None => Action::PartitionBy(self.list_partitions()?),
                }
            }
            _ if let Some(change) = self.object_change(kind)? => Action::Object(change),
            _ if kind == ObjectKind::Sequence => {
                return Ok(Some(self.sequence_options()?)
                    .filter(|all| !all.is_empty())
                    .map(Action::Sequence));
            }
            _ => return Ok(None),
        }))
    }

    fn rename_action(&mut self) -> Result<Action> {
        self.advance();
        Ok(if self.eat("to") || self.eat_lenient("as") {
            Action::Rename(self.sibling_name()?)
        } else if self.eat_any(&["constraint", "column"]) == Some("constraint") {
            Action::RenameConstraint(self.word()?, self.word_after("to")?)
        } else {
            Action::RenameColumn(self.word()?, self.word_after("to")?)
        })
    }

    fn relation_action(&mut self) -> Result<Action> {
        let switches = [
            ("enable row level security", Action::RowSecurity(true)),
            ("disable row level security", Action::RowSecurity(false)),
            ("force row level security", Action::ForceRowSecurity(true)),
            ("no force row level security", Action::ForceRowSecurity(false)),
            ("replica identity default", Action::ReplicaIdentity(ReplicaIdentity::Default)),
            ("replica identity nothing", Action::ReplicaIdentity(ReplicaIdentity::Nothing)),
            ("replica identity full", Action::ReplicaIdentity(ReplicaIdentity::Full)),
            ("set logged", Action::Logged(true)),
            ("set unlogged", Action::Logged(false)),
            ("set without cluster", Action::Cluster(None)),
            ("set without oids", Action::WithoutOids),
            ("not of", Action::OfType(None)),
        ];
        Ok(match self.key() {
            "add" => self.add_action()?,
            "drop" => self.drop_action()?,
            "alter" => self.alter_action()?,
            "rename" if self.is_lenient() => self.rename_action()?,
            _ if let Some(action) = self.choose(&switches) => action,
            _ if let Some(change) = self.parameter_change()? => Action::Parameters(change),
            _ if let Some(options) = self.foreign_options()? => Action::Unsupported(options),
            _ if let Some(firing) = self.choose(&FIRINGS) => match self.expect_any(&["rule", "trigger"])? {
                "rule" => Action::Rule(firing, self.word()?),
                _ if self.eat("all") => Action::Triggers(firing, WhichTriggers::All),
                _ if self.eat("user") => Action::Triggers(firing, WhichTriggers::User),
                _ => Action::Triggers(firing, WhichTriggers::Named(self.word()?)),
            },
            "owner" if self.eat("owner to") => Action::Object(ObjectChange::Owner(self.role()?)),
            "validate" => Action::ValidateConstraint(self.word_after("validate constraint")?),
            "replica" => Action::ReplicaIdentity(ReplicaIdentity::Index(
                self.word_after("replica identity using index")?,
            )),
            "cluster" => Action::Cluster(Some(self.word_after("cluster on")?)),
            "set" if self.eat("set access method") => {
                Action::AccessMethod((!self.eat("default")).then(|| self.word()).transpose()?)
            }
            "set" => Action::Tablespace(self.word_after("set tablespace")?),
            "inherit" | "no" => Action::Inherit(!self.eat("no"), self.qualified_after("inherit")?),
            _ => Action::OfType(Some(self.qualified_after("of")?)),
        })
    }

    fn add_action(&mut self) -> Result<Action> {
        self.advance();
        if self.is_table_constraint() {
            return self.table_constraint().map(Action::AddConstraint);
        }
        self.eat("column");
        let if_not_exists = self.eat_lenient("if not exists column") || self.eat("if not exists");
        Ok(Action::AddColumn { if_not_exists, column: self.column_definition(true)? })
    }

    fn drop_action(&mut self) -> Result<Action> {
        self.advance();
        if self.eat_lenient("primary key") {
            return Ok(Action::DropPrimaryKey);
        }
        let part = self.eat_any(&["constraint", "column"]);
        let (if_exists, name, cascade) = (self.eat("if exists"), self.word()?, self.cascade());
        Ok(match part {
            Some("constraint") => Action::DropConstraint { if_exists, name, cascade },
            _ => Action::DropColumn { if_exists, name, cascade },
        })
    }

    fn alter_action(&mut self) -> Result<Action> {
        self.advance();
        if self.eat_any(&["constraint", "column"]) == Some("constraint") {
            let (name, mut attributes) = (self.word()?, ConstraintAttributes::default());
            if self.eat("inherit") {
                return Ok(Action::InheritConstraint(name, true));
            }
            self.constraint_attributes(&mut attributes, true)?;
            if attributes == (ConstraintAttributes { no_inherit: true, ..Default::default() }) {
                return Ok(Action::InheritConstraint(name, false));
            }
            return Ok(Action::AlterConstraint(name, attributes));
        }
        if self.peek().kind != Kind::Number {
            return Ok(Action::AlterColumn(self.word()?, Box::new(self.column_action()?)));
        }
        let (start, column) = (self.index(), self.integer::<i32>()?);
        self.expect("set statistics")?;
        match u16::try_from(column) {
            Ok(column @ 1..=32_767) => {
                Ok(Action::KeyStatistics { column, target: self.target_or_default()? })
            }
            _ => {
                self.refuse(start, Error::invalid_parameter("column number must be in range from 1 to 32767"))
            }
        }
    }

    fn column_action(&mut self) -> Result<ColumnAction> {
        let words = self.eat_any(&[
            "type",
            "set data type",
            "set default",
            "drop default",
            "set not null",
            "drop not null",
            "set expression as",
            "drop expression",
            "drop identity",
            "add",
            "set statistics",
            "set storage",
            "set compression",
        ]);
        Ok(match words.unwrap_or_default() {
            "type" | "set data type" => ColumnAction::Type(Box::new(NewType {
                ty: self.type_name()?,
                collation: self.after("collate", Self::collation)?,
                using: self.after("using", Self::expr)?,
            })),
            "set default" => ColumnAction::Default(Some(self.expr()?)),
            "drop default" => ColumnAction::Default(None),
            "set not null" => ColumnAction::NotNull(true),
            "drop not null" => ColumnAction::NotNull(false),
            "set expression as" => ColumnAction::Expression(self.bracketed(Self::expr)?),
            "drop expression" => ColumnAction::DropExpression { if_exists: self.eat("if exists") },
            "drop identity" => ColumnAction::DropIdentity { if_exists: self.eat("if exists") },
            "add" => ColumnAction::AddIdentity(self.identity()?),
            "set statistics" => ColumnAction::Statistics(self.target_or_default()?),
            "set storage" => ColumnAction::Storage(self.word_or_default()?),
            "set compression" => ColumnAction::Compression(self.word_or_default()?),
            _ if let Some(change) = self.parameter_change()? => ColumnAction::Parameters(change),
            _ if let Some(options) = self.foreign_options()? => ColumnAction::Unsupported(options),
            _ => self.identity_change()?,
        })
    }

    fn identity_change(&mut self) -> Result<ColumnAction> {
        let (mut always, mut options) = (None, Vec::new());
        while self.key() == "restart" || self.eat("set") {
            crate::compile::step();
            match self.key() {
                "generated" if always.is_none() => always = Some(self.expect_choice(&IDENTITY_KINDS)?),
                "as" | "owned" => return Err(self.unexpected()),
                _ => options.push(self.sequence_option()?.ok_or_else(|| self.unexpected())?),
            }
        }
        if always.is_none() && options.is_empty() {
            return Err(self.unexpected());
        }
        Ok(ColumnAction::SetIdentity { always, options })
    }
}
