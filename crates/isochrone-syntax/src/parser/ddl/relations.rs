//! CREATE of tables, indexes and views; REFRESH and TRUNCATE.

use isochrone_types::{Error, SqlState};

use crate::ast::{
    CreateIndex, CreateTable, CreateTableAs, CreateView, Ddl, ListPartitions, NewRelation, Parameter,
    PartitionBound, PartitionBy, Persistence, Refresh, TableElement, TableSource, TableStorage, Truncate,
};
use crate::parser::{Parser, Result};
use crate::spellings::ddl::{LIKE_OPTIONS, ON_COMMIT};

impl Parser<'_> {
    pub(super) fn new_relation(&mut self, kind: &str, persistence: Persistence) -> Result<NewRelation> {
        self.expect(kind)?;
        Ok(NewRelation {
            persistence,
            if_not_exists: kind != "view" && self.eat("if not exists"),
            name: self.qualified()?,
        })
    }

    pub(super) fn create_table(&mut self, persistence: Persistence) -> Result<Ddl> {
        let relation = self.new_relation("table", persistence)?;
        let has_elements = match self.key() {
            "(" if self.is_lenient() && self.has_query_ahead() => false,
            "(" => self.key_at(1) == ")" || !matches!(self.key_at(2), "," | ")"),
            "of" | "partition" => true,
            _ => self.is_lenient() && self.is_statement_end(),
        };
        if !has_elements {
            return self.create_table_as(relation);
        }
        let of_type = self.after("of", Self::qualified)?;
        let parent = if of_type.is_none() { self.after("partition of", Self::qualified)? } else { None };
        let (mut elements, mut inherits) = (Vec::new(), Vec::new());
        if of_type.is_none() && parent.is_none() && !self.is_statement_end() {
            elements = self.bracketed_items(|p| p.table_element(true))?;
            inherits = self.bracketed_after("inherits", Self::qualified)?;
        } else if self.key() == "(" {
            elements = self.bracketed_list(|p| p.table_element(false))?;
        }
        let partition_of =
            parent.map(|parent| self.partition_bound().map(|bound| (parent, bound))).transpose()?;
        let (partition_by, storage) =
            (self.after("partition by", Self::partition_by)?, self.table_storage(true)?);
        Ok(Ddl::CreateTable(Box::new(CreateTable {
            relation,
            of_type,
            partition_of,
            elements,
            inherits,
            partition_by,
            storage,
            locality: self.after("locality", Self::locality)?,
        })))
    }

    /// Whether AS comes before the end of this statement, outside of brackets.
    fn has_query_ahead(&self) -> bool {
        let mut ahead = 0;
        while !matches!(self.key_at(ahead), "" | ";" | "as" | "create") {
            ahead = if self.key_at(ahead) == "(" { self.after_brackets(ahead) } else { ahead + 1 };
        }
        self.key_at(ahead) == "as" && self.key_at(ahead - 1) != "stored"
    }

    fn table_element(&mut self, has_type: bool) -> Result<TableElement> {
        if self.is_table_constraint() {
            return self.table_constraint().map(TableElement::Constraint);
        }
        if !(has_type && self.eat("like")) {
            return self.column_definition(has_type).map(TableElement::Column);
        }
        let source = self.qualified()?;
        let options = self.repeated(|p| match p.choose(&[("including", true), ("excluding", false)]) {
            Some(is_included) => Ok(Some((p.expect_choice(&LIKE_OPTIONS)?, is_included))),
            None => Ok(None),
        })?;
        Ok(TableElement::Like(source, options))
    }

    fn table_storage(&mut self, is_table: bool) -> Result<TableStorage> {
        let mut storage = TableStorage::default();
        // The lenient mode takes the four clauses in any order.
        for _ in 0..if self.is_lenient() { 4 } else { 1 } {
            self.skip_table_options()?;
            storage.method = self.after("using", Self::word)?.or(storage.method);
            if !(is_table && self.eat("without oids") || self.eat_lenient("with ( )")) {
                storage.parameters.extend(self.bracketed_after("with", Self::parameter)?);
            }
            if is_table && storage.on_commit.is_none() {
                storage.on_commit = self.after("on commit", |p| p.expect_choice(&ON_COMMIT))?;
            }
            storage.tablespace = self.after("tablespace", Self::word)?.or(storage.tablespace);
        }
        Ok(storage)
    }

    fn create_table_as(&mut self, relation: NewRelation) -> Result<Ddl> {
        // Earlier releases took the names only with types, though the query decided those.
        let column = |p: &mut Self| {
            let name = p.word()?;
            if p.is_lenient() && !matches!(p.key(), "," | ")") {
                p.type_name()?;
            }
            if p.is_stored() {
                p.column_clauses(&mut None, &mut Vec::new())?;
            }
            Ok(name)
        };
        self.eat_stored("( )");
        let columns = if self.key() == "(" { self.bracketed_list(column)? } else { Vec::new() };
        let storage = self.table_storage(true)?;
        self.expect("as")?;
        let source = match self.key() {
            "execute" => TableSource::Execute(self.execute()?),
            _ => TableSource::Query(self.query()?),
        };
        Ok(Ddl::CreateTableAs(Box::new(CreateTableAs {
            relation,
            columns,
            storage,
            source,
            no_data: self.no_data(),
        })))
    }

    fn no_data(&mut self) -> bool {
        !self.eat("with data") && self.eat("with no data")
    }

    fn partition_by(&mut self) -> Result<PartitionBy> {
        if self.is("list (") && self.key_at(self.after_brackets(1)) == "(" {
            return self.list_partitions().map(PartitionBy::List);
        }
        Ok(PartitionBy::Key { strategy: self.word()?, keys: self.bracketed_list(Self::index_key)? })
    }

    /// `LIST (column, ..) (PARTITION name VALUES IN (value, ..), ..)`.
    pub(super) fn list_partitions(&mut self) -> Result<ListPartitions> {
        self.expect("list")?;
        let columns = self.bracketed_list(Self::word)?;
        let value = |p: &mut Self| match p.key() {
            _ if p.eat("default") => Ok(Vec::new()),
            "(" if matches!(p.key_at(p.after_brackets(0)), "," | ")")
                && !p.is_bracketed_query()
                && columns.len() > 1 =>
            {
                p.bracketed_list(Self::expr)
            }
            _ => Ok(vec![p.expr()?]),
        };
        let partitions = self.bracketed_list(|p| {
            let name = p.word_after("partition")?;
            p.expect("values in")?;
            Ok((name, p.bracketed_list(value)?))
        })?;
        Ok(ListPartitions { columns, partitions })
    }

    pub(super) fn partition_bound(&mut self) -> Result<PartitionBound> {
        Ok(match self.expect_any(&["default", "for values in", "for values from", "for values with"])? {
            "default" => PartitionBound::Default,
            "for values in" => PartitionBound::List(self.bracketed_list(Self::expr)?),
            "for values from" => {
                let from = self.bracketed_list(Self::expr)?;
                self.expect("to")?;
                PartitionBound::Range { from, to: self.bracketed_list(Self::expr)? }
            }
            _ => {
                let mut numbers = [None; 2];
                self.bracketed_list(|p| {
                    let (start, word) = (p.index(), p.expect_any(&["modulus", "remainder"])?);
                    if numbers[usize::from(word == "remainder")].replace(p.integer()?).is_none() {
                        return Ok(());
                    }
                    let message = format!("{word} for hash partition provided more than once");
                    p.refuse(start, Error::new(SqlState::DUPLICATE_OBJECT, message))
                })?;
                let [Some(modulus), Some(remainder)] = numbers else {
                    return Err(Error::syntax("a hash partition needs a modulus and a remainder"));
                };
                PartitionBound::Hash { modulus, remainder }
            }
        })
    }

    pub(super) fn create_index(&mut self) -> Result<Ddl> {
        let unique = self.eat("unique");
        self.expect("index")?;
        let (concurrently, if_not_exists) = (self.eat("concurrently"), self.eat("if not exists"));
        let name = if if_not_exists || self.key() != "on" { Some(self.sibling_name()?) } else { None };
        let early_method = if self.is_lenient() { self.after("using", Self::word)? } else { None };
        self.expect("on")?;
        let index = CreateIndex {
            unique,
            concurrently,
            if_not_exists,
            name,
            table: self.relation()?,
            method: self.after("using", Self::word)?.or(early_method),
            keys: self.bracketed_list(Self::index_key)?,
            include: self.bracketed_after("include", Self::index_key)?,
            nulls_equal: self.nulls_equal(),
            parameters: self.bracketed_after("with", Self::parameter)?,
            tablespace: self.after("tablespace", Self::word)?,
            predicate: self.after("where", Self::expr)?,
        };
        let _ = self.is_lenient()
            && self.eat_any(&["using btree", "using hash", "tablespace pg_default"]).is_some();
        Ok(Ddl::CreateIndex(Box::new(index)))
    }

    pub(super) fn create_view(&mut self, replace: bool, persistence: Persistence) -> Result<Ddl> {
        let (materialized, recursive) = (self.key() == "materialized", self.eat("recursive"));
        let relation =
            self.new_relation(if materialized { "materialized view" } else { "view" }, persistence)?;
        let columns = if recursive { self.bracketed_list(Self::word)? } else { self.optional_words()? };
        let mut storage = match materialized {
            true => self.table_storage(false)?,
            false => TableStorage {
                parameters: self.bracketed_after("with", Self::parameter)?,
                ..TableStorage::default()
            },
        };
        self.expect("as")?;
        let (query, no_data) = (self.query()?, materialized && self.no_data());
        if !materialized && self.eat("with") {
            let value = Some(self.eat_any(&["local", "cascaded"]).unwrap_or("cascaded").to_owned());
            self.expect("check option")?;
            storage.parameters.push(Parameter { namespace: None, name: "check_option".to_owned(), value });
        }
        Ok(Ddl::CreateView(Box::new(CreateView {
            replace,
            recursive,
            materialized,
            relation,
            columns,
            storage,
            query,
            no_data,
        })))
    }

    pub(super) fn refresh(&mut self) -> Result<Refresh> {
        self.expect("materialized view")?;
        Ok(Refresh {
            concurrently: self.eat("concurrently"),
            name: self.qualified()?,
            no_data: self.no_data(),
        })
    }

    pub(super) fn truncate(&mut self) -> Result<Truncate> {
        self.eat("table");
        Ok(Truncate {
            if_exists: self.eat_lenient("if exists"),
            tables: self.list(Self::relation)?,
            restart_identity: !self.eat("continue identity") && self.eat("restart identity"),
            cascade: self.cascade(),
        })
    }
}
