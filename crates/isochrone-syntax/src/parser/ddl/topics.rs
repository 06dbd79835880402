//! CREATE TOPIC and ALTER TOPIC.

use crate::ast::{
    AlterRelation, CreateTopic, Ddl, ObjectKind, ObjectName, Parameter, ParameterChange, Relation,
    RelationAction, TOPICS,
};
use crate::name::Name;
use crate::parser::{Parser, Result};

impl Parser<'_> {
    /// A string stands for a name that is longer than an identifier can be.
    pub(super) fn topic_name(&mut self) -> Result<Name> {
        let name = if self.is_string() { Name::bare(self.string()?) } else { self.qualified()? };
        Ok(Name { schema: name.schema.or_else(|| Some(TOPICS.to_owned())), ..name })
    }

    /// Kafka's names of settings have any number of dots.
    fn topic_setting(&mut self) -> Result<Parameter> {
        let mut name = self.label()?.value;
        while let Some(part) = self.after(".", Self::label)? {
            name.extend([".", &part.value]);
            crate::compile::step();
        }
        Ok(Parameter { namespace: None, name, value: self.after("=", Self::option_value)? })
    }

    pub(super) fn create_topic(&mut self) -> Result<Ddl> {
        let (if_not_exists, name) = (self.eat("if not exists"), self.topic_name()?);
        let source = self.after("for table", Self::qualified)?;
        let settings = if self.eat("with") { self.bracketed_list(Self::topic_setting)? } else { Vec::new() };
        Ok(Ddl::CreateTopic(Box::new(CreateTopic { if_not_exists, name, source, settings })))
    }

    pub(super) fn alter_topic(&mut self) -> Result<Ddl> {
        let (kind, if_exists) = (ObjectKind::Topic, self.eat("if exists"));
        let relation = Relation { name: ObjectName::from(self.topic_name()?), only: false };
        let actions = self.list(Self::topic_action)?;
        Ok(Ddl::AlterRelation(AlterRelation { kind, if_exists, relation, actions, concurrently: false }))
    }

    fn topic_action(&mut self) -> Result<RelationAction> {
        if self.eat("owner to") {
            return Ok(RelationAction::Object(crate::ast::ObjectChange::Owner(self.role()?)));
        }
        let reset = self.expect_any(&["set", "reset"])? == "reset";
        let parameters = self.bracketed_list(Self::topic_setting)?;
        Ok(RelationAction::Parameters(ParameterChange { reset, parameters }))
    }
}
