//! What the catalog knows of routines and triggers.

pub mod aggregate;
pub mod body;

use std::sync::Arc;

use isochrone_types::{Type, Volatility};

use crate::descriptor::ViewSource;
use crate::links::{Indexed, Link};

/// The type of a parameter or a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Declared {
    /// One of values.
    Type(Type),
    /// `trigger`.
    Trigger,
    /// `refcursor`; its values are texts.
    Cursor,
    /// Decided by each call. True: by the common type of the arguments (`anycompatible`); false: they must agree.
    Any(Shape, bool),
    /// `"any"`, which only built-in functions and aggregates take.
    Anything,
    /// `internal`, the state of some built-in aggregates.
    Internal,
}

/// What a polymorphic type stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// Any type.
    Element,
    /// Any but an array.
    NonArray,
    /// An enum.
    Enum,
    /// An array of the element type.
    Array,
    /// A range of it.
    Range,
    /// The multirange of that range.
    Multirange,
}

/// With PostgreSQL's names and oids.
pub const PSEUDO_TYPES: [(Declared, &str, u32); 15] = [
    (Declared::Trigger, "trigger", 2279),
    (Declared::Cursor, "refcursor", 1790),
    (Declared::Any(Shape::Element, false), "anyelement", 2283),
    (Declared::Any(Shape::NonArray, false), "anynonarray", 2776),
    (Declared::Any(Shape::Enum, false), "anyenum", 3500),
    (Declared::Any(Shape::Array, false), "anyarray", 2277),
    (Declared::Any(Shape::Element, true), "anycompatible", 5077),
    (Declared::Any(Shape::NonArray, true), "anycompatiblenonarray", 5079),
    (Declared::Any(Shape::Array, true), "anycompatiblearray", 5078),
    (Declared::Any(Shape::Range, false), "anyrange", 3831),
    (Declared::Any(Shape::Multirange, false), "anymultirange", 4537),
    (Declared::Any(Shape::Range, true), "anycompatiblerange", 5080),
    (Declared::Any(Shape::Multirange, true), "anycompatiblemultirange", 4538),
    (Declared::Anything, "any", 2276),
    (Declared::Internal, "internal", 2281),
];

impl Declared {
    /// Is it a polymorphic range or multirange?
    pub fn is_any_range(self) -> bool {
        matches!(self, Declared::Any(Shape::Range | Shape::Multirange, _))
    }

    /// Do arguments of these types decide it? Several ranges can have one element type.
    pub fn follows_from(self, mut inputs: impl Iterator<Item = Declared>) -> bool {
        let Declared::Any(_, family) = self else { return true };
        inputs.any(|ty| {
            matches!(ty, Declared::Any(_, same) if same == family)
                && (ty.is_any_range() || !self.is_any_range())
        })
    }

    /// Its oid.
    pub fn oid(self) -> u32 {
        PSEUDO_TYPES.iter().find(|p| p.0 == self).map_or(self.or(Type::Void).oid(), |p| p.2)
    }

    /// The one with this oid.
    pub fn from_oid(oid: u32) -> Option<Declared> {
        PSEUDO_TYPES
            .iter()
            .find(|p| p.2 == oid)
            .map(|p| p.0)
            .or_else(|| Type::from_oid(oid).map(Declared::Type))
    }

    /// The type of its values, or `open` where each call decides that.
    pub fn or(self, open: Type) -> Type {
        match self {
            Declared::Type(ty) => ty,
            Declared::Cursor => Type::Text,
            Declared::Trigger | Declared::Any(..) | Declared::Anything | Declared::Internal => open,
        }
    }

    /// The type that a variable or a result has, if its values have the type `ty`.
    pub fn of_values(self, ty: Type) -> Type {
        if self == Declared::Cursor { Type::REFCURSOR } else { ty }
    }

    /// The type of its elements, if it is an array.
    pub fn element(self) -> Option<Declared> {
        match self {
            Declared::Type(ty) => ty.element().map(Declared::Type),
            Declared::Any(Shape::Array, common) => Some(Declared::Any(Shape::Element, common)),
            _ => None,
        }
    }
}

/// Which way a parameter's value goes. The numbers are the letters of `pg_proc.proargmodes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Mode {
    /// IN.
    In = b'i',
    /// OUT.
    Out = b'o',
    /// INOUT.
    InOut = b'b',
    /// VARIADIC.
    Variadic = b'v',
    /// A column of RETURNS TABLE.
    Table = b't',
}

impl Mode {
    /// Does the caller give its value?
    pub fn is_input(self) -> bool {
        !matches!(self, Mode::Out | Mode::Table)
    }

    /// Is it part of the result?
    pub fn is_output(self) -> bool {
        !matches!(self, Mode::In | Mode::Variadic)
    }
}

/// A parameter; until it is resolved, its type is a text.
#[derive(Clone, PartialEq, Debug)]
pub struct Parameter<T = Declared> {
    /// Empty: it has none.
    pub name: String,
    /// See [`Mode`].
    pub mode: Mode,
    /// Without a modifier.
    pub ty: T,
    /// DEFAULT, as SQL text.
    pub default: Option<String>,
}

/// How the names in the body of a routine are resolved.
#[derive(Clone, PartialEq, Debug)]
pub enum BodyNames {
    /// The body is a string. Its names are looked up when it runs, by the search path of that moment.
    Quoted,
    /// A SQL-standard body, with what its names stood for at its creation.
    Recorded(Arc<[ViewSource]>),
    /// A SQL-standard body without that record. Its names are looked up by its own search path, as
    /// [`crate::origin`] describes.
    Restricted,
}

/// A function or a procedure.
#[derive(Clone, PartialEq, Debug)]
pub struct Routine {
    /// Its oid; 0 for the block of a DO.
    pub oid: u32,
    /// The oid of its schema.
    pub schema: u32,
    /// Its name there.
    pub name: String,
    /// It is run by CALL.
    pub procedure: bool,
    /// In order.
    pub parameters: Vec<Parameter>,
    /// `record` for several output parameters.
    pub result: Declared,
    /// SETOF or TABLE.
    pub set: bool,
    /// Its language: PL/pgSQL, or else SQL.
    pub plpgsql: bool,
    /// Its text.
    pub body: String,
    /// What the names in that text stand for.
    pub names: BodyNames,
    /// As declared.
    pub volatility: Volatility,
    /// NULL in, NULL out.
    pub strict: bool,
    /// SECURITY DEFINER.
    pub definer: bool,
    /// LEAKPROOF.
    pub leakproof: bool,
    /// It follows today's rules for case mapping and IN even if it is immutable. Routines of cluster version 2
    /// do not.
    pub follows_new_rules: bool,
    /// The first letter of the word after PARALLEL.
    pub parallel: u8,
    /// COST.
    pub cost: f32,
    /// ROWS.
    pub rows: f32,
    /// Settings that hold while it runs: name and value.
    pub config: Vec<(String, String)>,
    /// An aggregate has this in place of a body.
    pub aggregate: Option<Arc<aggregate::Aggregate>>,
}

impl Routine {
    /// A PL/pgSQL procedure without parameters or options.
    pub fn block(body: String) -> Routine {
        Routine {
            oid: 0,
            schema: 0,
            name: "inline_code_block".to_owned(),
            procedure: true,
            parameters: Vec::new(),
            result: Declared::Type(Type::Void),
            set: false,
            plpgsql: true,
            body,
            names: BodyNames::Quoted,
            volatility: Volatility::Volatile,
            strict: false,
            definer: false,
            leakproof: false,
            follows_new_rules: false,
            parallel: b'u',
            cost: 100.0,
            rows: 0.0,
            config: Vec::new(),
            aggregate: None,
        }
    }

    /// May an index hold its results from a release with other rules for case mapping and IN (ADR 67)?
    pub fn keeps_earlier_results(&self) -> bool {
        self.volatility == Volatility::Immutable && !self.follows_new_rules
    }

    /// `function` or `procedure`.
    pub fn kind(&self) -> &'static str {
        if self.procedure { "procedure" } else { "function" }
    }

    /// The objects that its body has recorded.
    pub fn sources(&self) -> &[ViewSource] {
        if let BodyNames::Recorded(sources) = &self.names { sources } else { &[] }
    }

    /// The types that tell it from others of its name.
    pub fn inputs(&self) -> impl Iterator<Item = Declared> {
        self.parameters.iter().filter(|p| p.mode.is_input()).map(|p| p.ty)
    }

    /// Positions of the output parameters.
    pub fn outputs(&self) -> impl Iterator<Item = usize> {
        (0..self.parameters.len()).filter(|at| self.parameters[*at].mode.is_output())
    }

    /// Is its result a row of its output parameters?
    pub fn returns_outputs(&self) -> bool {
        self.outputs().count() > usize::from(!self.procedure)
    }

    /// The types of its parameters and its result.
    pub fn types(&self) -> impl Iterator<Item = Declared> {
        self.parameters.iter().map(|p| p.ty).chain([self.result])
    }
}

/// The routines of a database.
#[derive(Clone, Debug, Default)]
pub struct Routines(pub Indexed<Routine>);

impl Routines {
    /// Adds, replaces or removes one.
    pub fn put(self: &mut Arc<Self>, oid: u32, routine: Option<Routine>) {
        let all = &mut Arc::make_mut(self).0;
        match routine {
            Some(routine) => all.insert(oid, Arc::new(routine)),
            None => _ = all.remove(&oid),
        }
    }

    /// By oid.
    pub fn get(&self, oid: u32) -> Option<&Arc<Routine>> {
        self.0.get(&oid)
    }

    /// All, by oid.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Routine>> {
        self.0.values()
    }

    /// Those of this name in any schema.
    pub fn named(&self, name: &str) -> impl Iterator<Item = &Arc<Routine>> + use<'_> {
        let found = self.0.links.get(Link::name(name)).filter_map(|oid| self.get(oid));
        Vec::from_iter(found.filter(|routine| routine.name == name)).into_iter()
    }
}

/// When a trigger fires. The numbers are bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Timing {
    /// BEFORE.
    Before = 2,
    /// AFTER.
    #[default]
    After = 0,
    /// INSTEAD OF.
    Instead = 64,
}

impl Timing {
    /// All there are.
    pub const ALL: [Timing; 3] = [Timing::Before, Timing::After, Timing::Instead];

    /// As SQL says it.
    pub fn word(self) -> &'static str {
        match self {
            Timing::Before => "BEFORE",
            Timing::After => "AFTER",
            Timing::Instead => "INSTEAD OF",
        }
    }
}

/// What a trigger fires on. The numbers are bits of `pg_trigger.tgtype`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Event {
    /// INSERT.
    Insert = 4,
    /// DELETE.
    Delete = 8,
    /// UPDATE.
    Update = 16,
    /// TRUNCATE.
    Truncate = 32,
}

impl Event {
    /// All there are.
    pub const ALL: [Event; 4] = [Event::Insert, Event::Delete, Event::Update, Event::Truncate];

    /// As SQL says it.
    pub fn word(self) -> &'static str {
        match self {
            Event::Insert => "INSERT",
            Event::Delete => "DELETE",
            Event::Update => "UPDATE",
            Event::Truncate => "TRUNCATE",
        }
    }
}

/// A trigger, kept by its table.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Trigger {
    /// Its oid.
    pub oid: u32,
    /// Unique in the table.
    pub name: String,
    /// Oid of its function.
    pub function: u32,
    /// TG_ARGV.
    pub arguments: Vec<String>,
    /// See [`Timing`].
    pub timing: Timing,
    /// The bits of its [`Event`]s.
    pub events: u8,
    /// FOR EACH ROW.
    pub row: bool,
    /// Column ids of UPDATE OF.
    pub columns: Vec<u32>,
    /// WHEN, as SQL text.
    pub when: Option<String>,
    /// Names of OLD TABLE and NEW TABLE.
    pub transitions: [Option<String>; 2],
    /// As `pg_trigger.tgenabled`: at the origin (`O`), in replicas (`R`), always (`A`), or disabled (`D`).
    pub enabled: u8,
    /// CREATE CONSTRAINT TRIGGER.
    pub constraint: bool,
    /// DEFERRABLE.
    pub deferrable: bool,
    /// INITIALLY DEFERRED.
    pub deferred: bool,
    /// COMMENT ON TRIGGER.
    pub comment: Option<String>,
}

impl Trigger {
    /// Is that one of its events?
    pub fn is_on(&self, event: Event) -> bool {
        self.events & event as u8 != 0
    }

    /// `replica`: that is the `session_replication_role`.
    pub fn is_enabled(&self, replica: bool) -> bool {
        self.enabled == b'A' || self.enabled == if replica { b'R' } else { b'O' }
    }
}

/// The triggers of a table.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Triggers {
    /// By name, the order in which they fire.
    pub list: Vec<Trigger>,
    /// DISABLE TRIGGER ALL: changes of the table neither check foreign keys nor act on them.
    pub foreign_keys_disabled: bool,
}

impl Triggers {
    /// Is there one for this moment, enabled or not?
    pub fn has(&self, timing: Timing, event: Event) -> bool {
        self.list.iter().any(|t| t.timing == timing && t.is_on(event))
    }
}
