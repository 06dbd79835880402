//! Objects that a list of attributes defines, such as operators and aggregates; casts and statistics objects.

use isochrone_types::Error;

use crate::ast::{Expr, ObjectKind, Operator, RoutineName, RoutineParameter, TypeName};
use crate::name::Name;

/// `CREATE kind name (attribute, ..)`. The FROM of a collation is its attribute `from`.
#[derive(Clone, PartialEq, Debug)]
pub struct Define {
    pub kind: ObjectKind,
    pub if_not_exists: bool,
    pub name: Name,
    pub attributes: Vec<DefinedAttribute>,
}

/// `name [= value]`.
#[derive(Clone, PartialEq, Debug)]
pub struct DefinedAttribute {
    pub name: String,
    pub value: Option<AttributeValue>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum AttributeValue {
    /// The name of a type, or of any other object.
    Name(Box<TypeName>),
    SetOf(Box<TypeName>),
    Operator(Operator),
    Number(String),
    String(String),
    /// A reserved word, or `none`.
    Word(String),
}

impl DefinedAttribute {
    fn given(&self) -> Result<&AttributeValue, Error> {
        self.value.as_ref().ok_or_else(|| Error::syntax(format!("{} requires a parameter", self.name)))
    }

    /// The value as a text.
    pub fn text(&self) -> Result<String, Error> {
        use AttributeValue::{Number, String, Word};
        match self.given()? {
            Number(text) | String(text) | Word(text) => Ok(text.clone()),
            _ => self.object_name().map(|name| name.to_string()),
        }
    }

    /// The value as the name of an object or an operator.
    pub fn object_name(&self) -> Result<Name, Error> {
        match self.given()? {
            AttributeValue::Name(ty) | AttributeValue::SetOf(ty) => Ok(ty.name.parts.clone()),
            AttributeValue::Operator(op) => Ok(Name { schema: op.schema.clone(), ..Name::bare(&op.symbol) }),
            AttributeValue::String(text) | AttributeValue::Word(text) => Ok(Name::bare(text)),
            AttributeValue::Number(_) => {
                Err(Error::syntax(format!("argument of {} must be a name", self.name)))
            }
        }
    }

    /// The value as the name of a type.
    pub fn type_name(&self) -> Result<TypeName, Error> {
        match self.given()? {
            AttributeValue::Name(ty) | AttributeValue::SetOf(ty) => Ok(TypeName::clone(ty)),
            _ => self.object_name().map(|name| TypeName::new(name.into())),
        }
    }

    /// The value as a Boolean. An attribute without a value is true.
    pub fn boolean(&self) -> Result<bool, Error> {
        match self.text().map(|text| text.to_ascii_lowercase()).as_deref() {
            Err(_) | Ok("true" | "on" | "1") => Ok(true),
            Ok("false" | "off" | "0") => Ok(false),
            Ok(_) => Err(Error::syntax(format!("{} requires a Boolean value", self.name))),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateAggregate {
    pub replace: bool,
    pub name: Name,
    /// `None` in the old syntax, which has the attribute `basetype` instead.
    pub parameters: Option<Vec<RoutineParameter>>,
    /// For an ordered-set aggregate, how many parameters stand before ORDER BY.
    pub direct: Option<usize>,
    pub attributes: Vec<DefinedAttribute>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateCast {
    pub source: TypeName,
    pub target: TypeName,
    pub method: CastMethod<RoutineName>,
    pub context: CastUse,
}

/// How a cast converts. `F` names a function.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum CastMethod<F> {
    Function(F),
    /// WITH INOUT: through the value's text.
    InOut,
    /// WITHOUT FUNCTION.
    Binary,
}

/// Where a cast applies. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CastUse {
    Explicit,
    Assignment,
    Implicit,
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateStatistics {
    pub if_not_exists: bool,
    pub name: Option<Name>,
    pub kinds: Vec<String>,
    /// Columns and expressions.
    pub keys: Vec<Expr>,
    pub table: Name,
}

/// ALTER TEXT SEARCH CONFIGURATION .. MAPPING.
#[derive(Clone, PartialEq, Debug)]
pub struct AlterMapping {
    pub configuration: Name,
    /// Only REPLACE can have none, and then concerns all.
    pub token_types: Vec<String>,
    pub change: MappingChange,
}

/// The names are those of dictionaries.
#[derive(Clone, PartialEq, Debug)]
pub enum MappingChange {
    Add(Vec<Name>),
    Set(Vec<Name>),
    Replace { old: Name, new: Name },
    Drop { if_exists: bool },
}
