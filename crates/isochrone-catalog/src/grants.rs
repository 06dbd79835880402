//! Owners of objects and privileges on them. [`crate::permissions`] asks them.
//!
//! An object without a [`Grants`] belongs to the superuser and has the usual privileges of its kind.

use std::collections::BTreeMap;

use crate::oids::FIRST_USER_OID;
use crate::roles::{PUBLIC, SUPERUSER};

/// Letters and names of privileges, by their stored bits.
pub(crate) const PRIVILEGES: [(char, &str); 13] = [
    ('a', "insert"),
    ('r', "select"),
    ('w', "update"),
    ('d', "delete"),
    ('D', "truncate"),
    ('x', "references"),
    ('t', "trigger"),
    ('X', "execute"),
    ('U', "usage"),
    ('C', "create"),
    ('T', "temporary"),
    ('c', "connect"),
    ('m', "maintain"),
];

/// The bit of MAINTAIN, which PostgreSQL 15 lacks.
pub const MAINTAIN: u32 = 1 << 12;

/// The bits of these letters.
pub fn bits(letters: &str) -> u32 {
    PRIVILEGES
        .iter()
        .enumerate()
        .filter(|(_, (letter, _))| letters.contains(*letter))
        .map(|(n, _)| 1 << n)
        .sum()
}

/// The bit of a privilege, by its name in lower case.
pub fn privilege(name: &str) -> Option<u32> {
    let name = if name == "temp" { "temporary" } else { name };
    PRIVILEGES.iter().position(|(_, known)| *known == name).map(|n| 1 << n)
}

/// What has an owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A table or view.
    Table,
    /// A sequence.
    Sequence,
    /// A schema.
    Schema,
    /// A database.
    Database,
    /// A function or procedure.
    Routine,
    /// A type or domain.
    Type,
    /// One of [`crate::objects`]. GRANT reaches only consumer groups and transactional ids.
    Object,
    /// A large object. Its grants are kept with it, and not in the catalog.
    LargeObject,
}

impl Kind {
    /// Its letter in `pg_default_acl`, all its privileges, and those that everybody has at first.
    fn letters(self) -> [&'static str; 3] {
        match self {
            Kind::Table => ["r", "arwdDxtm", ""],
            Kind::Sequence => ["S", "rwU", ""],
            Kind::Schema => ["n", "UC", ""],
            Kind::Database => ["d", "CTc", "Tc"],
            Kind::Routine => ["f", "X", "X"],
            Kind::Type => ["T", "U", "U"],
            Kind::Object => ["", "U", ""],
            Kind::LargeObject => ["L", "rw", ""],
        }
    }

    /// Its letter in `pg_default_acl`.
    pub fn letter(self) -> &'static str {
        self.letters()[0]
    }

    /// ALL PRIVILEGES.
    pub fn all(self) -> u32 {
        bits(self.letters()[1])
    }

    /// What a new object has.
    pub fn usual(self, owner: u32) -> Acl {
        let mut acl = Acl::default();
        acl.grant(PUBLIC, bits(self.letters()[2]), 0);
        acl.grant(owner, self.all(), 0);
        acl
    }
}

/// As a grantor: whoever owns the object.
pub const OWNER: u32 = 0;

/// In the order of the first grant: grantee, privileges, those of them that it may grant, grantor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acl(pub Vec<[u32; 4]>);

impl Acl {
    /// Adds privileges and grant options, as the owner.
    pub fn grant(&mut self, role: u32, privileges: u32, options: u32) {
        self.add([role, privileges, options, OWNER]);
    }

    /// Adds an item.
    pub fn add(&mut self, new @ [role, privileges, options, grantor]: [u32; 4]) {
        match self.0.iter_mut().find(|item| item[0] == role && item[3] == grantor) {
            Some(item) => *item = [role, item[1] | privileges, item[2] | options, grantor],
            None => self.0.extend((privileges != 0).then_some(new)),
        }
    }

    /// Takes away what an item has.
    pub fn revoke(&mut self, [role, privileges, options, grantor]: [u32; 4]) {
        for item in self.0.iter_mut().filter(|item| item[0] == role && item[3] == grantor) {
            *item = [role, item[1] & !privileges, item[2] & !options, grantor];
        }
        self.0.retain(|item| item[1] != 0);
    }
}

/// The owner of an object and the privileges on it; or what ALTER DEFAULT PRIVILEGES said.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grants {
    /// Oid of the object. Default privileges have one of their own.
    pub oid: u32,
    /// What the object is.
    pub kind: Kind,
    /// Its owner.
    pub owner: u32,
    /// These are the default privileges of the owner's new objects in this schema, or in all (0).
    pub defaults_in: Option<u32>,
    /// By column id; 0 is the object itself. Without an entry, nothing was granted or revoked.
    pub acls: BTreeMap<u32, Acl>,
}

impl Grants {
    /// What holds for an object before any GRANT or REVOKE.
    pub fn initial(oid: u32, kind: Kind, owner: u32) -> Grants {
        let mut grants = Grants { oid, kind, owner, defaults_in: None, acls: BTreeMap::new() };
        if oid < FIRST_USER_OID && matches!(kind, Kind::Schema | Kind::Table) && !is_restricted(oid) {
            grants.acls.entry(0).or_insert(kind.usual(SUPERUSER)).grant(PUBLIC, kind.all() & bits("rU"), 0);
        }
        grants
    }

    /// The privileges on the object (0) or on one of its columns.
    pub fn acl(&self, column: u32) -> Acl {
        let usual = || {
            if column == 0 && self.defaults_in.unwrap_or(0) == 0 {
                self.kind.usual(self.owner)
            } else {
                Acl::default()
            }
        };
        self.acls.get(&column).cloned().unwrap_or_else(usual)
    }

    /// The privileges that the owner of a table has given itself, unless they are the usual ones.
    pub fn of_table_owner(&mut self) -> Option<&mut u32> {
        let (owner, is_table) = (self.owner, self.kind == Kind::Table && self.defaults_in.unwrap_or(0) == 0);
        let acl = self.acls.get_mut(&0).filter(|_| is_table)?;
        acl.0.iter_mut().find(|item| item[0] == owner && item[3] == OWNER).map(|item| &mut item[1])
    }

    /// Takes away what no chain of grant options leads to from the owner. False: there was nothing.
    pub fn revoke_abandoned(&mut self) -> bool {
        let (before, whole) = (self.acls.clone(), self.acl(0));
        for acl in self.acls.values_mut() {
            let (mut options, mut todo) = (BTreeMap::from([(OWNER, u32::MAX)]), vec![OWNER]);
            while let Some(grantor) = todo.pop() {
                for item in acl.0.iter().chain(&whole.0).filter(|item| item[3] == grantor) {
                    let given = item[2] & options[&grantor];
                    let held = options.entry(item[0]).or_default();
                    todo.extend((given & !*held != 0).then_some(item[0]));
                    *held |= given;
                }
            }
            acl.0.retain_mut(|item| {
                let allowed = options.get(&item[3]).unwrap_or(&0);
                (item[1], item[2]) = (item[1] & allowed, item[2] & allowed);
                item[1] != 0
            });
        }
        self.acls != before
    }

    /// The same for other roles. One without a counterpart loses its privileges, and the first superuser
    /// takes its ownership.
    pub fn with_roles(&self, counterpart: impl Fn(u32) -> Option<u32>) -> Grants {
        let owner = counterpart(self.owner).unwrap_or(SUPERUSER);
        let (mut grants, role) = (Grants { owner, ..self.clone() }, |old| {
            if old == self.owner { Some(owner) } else { counterpart(old) }
        });
        for acl in grants.acls.values_mut() {
            for [grantee, privileges, options, grantor] in std::mem::take(&mut acl.0) {
                if let Some((grantee, grantor)) = role(grantee).zip(role(grantor)) {
                    acl.add([grantee, privileges, options, grantor]);
                }
            }
        }
        grants.revoke_abandoned();
        grants
    }

    /// Is the role its owner, or one of its grantees?
    pub fn mentions(&self, role: u32) -> bool {
        self.owner == role || self.acls.values().flat_map(|acl| &acl.0).any(|item| item[0] == role)
    }
}

/// The name of a role as an item of an ACL has it.
pub fn acl_name(name: &str) -> String {
    if name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        name.to_owned()
    } else {
        isochrone_syntax::quoted(name)
    }
}

/// Is this relation of the system closed until it is granted? `pg_authid`, `pg_largeobject`, `pg_shadow`,
/// and all of the schema `isochrone`.
pub(crate) fn is_restricted(oid: u32) -> bool {
    matches!(oid, 1_260 | 2_613 | 12_005 | 15_000..FIRST_USER_OID)
}
