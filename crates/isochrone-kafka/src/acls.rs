//! ACLs, as a view of the grants on topics, groups and transactional ids. Changes run as GRANT and REVOKE.
//!
//! An owner has `All`. Every ACL allows, is literal, and holds for all hosts.

use std::collections::BTreeSet;

use isochrone_catalog::grants::{Kind, privilege};
use isochrone_catalog::roles::PUBLIC;
use isochrone_gateway::kafka_resources::Resources;
use isochrone_syntax::ast::{Access, Ddl, Grant, GrantObjects, ObjectKind, ObjectRef, Role, TOPICS};
use isochrone_syntax::name::Name;
use isochrone_topics::{Code, Error, Resource, Result};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use crate::admin::define;
use crate::call::{CLUSTER_AUTHORIZATION_FAILED, Call, Fatal, TIMED_OUT, text, why};

/// In a filter, for any of the numbers below.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const TRANSACTIONAL_ID: i8 = 5;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DELETE: i8 = 6;
const CREATE: i8 = 5;
const DESCRIBE: i8 = 8;
const ALLOW: i8 = 3;
const EVERY: &str = "*";
const USER: &str = "User:";
/// What an ACL takes in an answer, beside its names.
const ACL_BYTES: usize = 512;

/// The privilege that stands for an operation on a kind of resource.
const PRIVILEGES: [(i8, i8, &str); 5] = [
    (TOPIC, READ, "select"),
    (TOPIC, WRITE, "insert"),
    (TOPIC, DELETE, "delete"),
    (GROUP, READ, "usage"),
    (TRANSACTIONAL_ID, WRITE, "usage"),
];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Acl {
    kind: i8,
    name: String,
    /// A role, or [`EVERY`].
    user: String,
    operation: i8,
}

/// Those of a kind of resource, or of [`ANY`], in order. They are of all names unless one is given.
async fn all(call: &Call, wanted: i8, only: Option<&str>) -> Result<BTreeSet<Acl>> {
    let (catalog, is_wanted) = (&call.current_catalog(), |kind| [ANY, kind].contains(&wanted));
    let (mut all, resources) = (BTreeSet::new(), Resources::of(catalog));
    let mut add = |kind: i8, name: &str, owner: u32, oid: Option<u32>| {
        if !is_wanted(kind) || only.is_some_and(|only| only != name) {
            return;
        }
        let granted = oid
            .map(|oid| catalog.grants_on(oid, if kind == TOPIC { Kind::Table } else { Kind::Object }).acl(0));
        let items = granted.iter().flat_map(|acl| &acl.0).filter(|[role, ..]| *role != owner);
        let held = items.flat_map(|&[role, bits, ..]| {
            let has = move |(of, _, name): &&(i8, i8, &str)| {
                *of == kind && privilege(name).is_some_and(|bit| bits & bit != 0)
            };
            PRIVILEGES.iter().filter(has).map(move |(_, operation, _)| (role, *operation))
        });
        for (role, operation) in held.chain([(owner, ALL)]) {
            let user = if role == PUBLIC { Some(EVERY) } else { catalog.roles.name(role, None) };
            all.extend(user.map(|user| Acl {
                kind,
                name: name.to_owned(),
                user: user.to_owned(),
                operation,
            }));
        }
    };
    catalog.topics().for_each(|table| add(TOPIC, &table.name, catalog.owner(table.oid), Some(table.oid)));
    let others = [(GROUP, Resource::Group), (TRANSACTIONAL_ID, Resource::TransactionalId)];
    for (kind, resource) in others.into_iter().filter(|(kind, _)| is_wanted(*kind)) {
        let owners = resources.owners(&mut *call.topics.reader(), resource).await;
        let owners =
            owners.map_err(|error| Error::Store(isochrone_kv::Error::Unavailable(error.to_string())))?;
        owners.iter().for_each(|(name, owner)| add(kind, name, *owner, resources.oid(resource, name)));
    }
    Ok(all)
}

/// The fields of a request's filter.
struct Filter<'a> {
    kind: i8,
    name: &'a Option<StrBytes>,
    pattern: i8,
    principal: &'a Option<StrBytes>,
    host: &'a Option<StrBytes>,
    operation: i8,
    permission: i8,
}

macro_rules! filter {
    ($of:expr) => {
        Filter {
            kind: $of.resource_type_filter,
            name: &$of.resource_name_filter,
            pattern: $of.pattern_type_filter,
            principal: &$of.principal_filter,
            host: &$of.host_filter,
            operation: $of.operation,
            permission: $of.permission_type,
        }
    };
}

impl Filter<'_> {
    fn matches(&self, acl: &Acl) -> bool {
        [ANY, MATCH, LITERAL].contains(&self.pattern)
            && self.principal.as_deref().is_none_or(|name| name.strip_prefix(USER) == Some(&acl.user))
            && self.host.as_deref().is_none_or(|host| host == EVERY)
            && [ANY, acl.operation].contains(&self.operation)
            && [ANY, ALLOW].contains(&self.permission)
    }

    /// A role without `pg_monitor` must name a resource that it owns.
    async fn apply(&self, call: &Call) -> Result<Vec<Acl>> {
        let mut all = all(call, self.kind, self.name.as_deref()).await?;
        let roles = &call.catalog.roles;
        let is_own =
            |acl: &Acl| roles.named(&acl.user).is_some_and(|owner| roles.has_privileges_of(call.role, owner));
        let owners = || all.iter().filter(|acl| acl.operation == ALL);
        if !(call.is_monitor() || self.name.is_some() && owners().next().is_some() && owners().all(is_own)) {
            let why = "only pg_monitor, or the owner of a resource that is named, can look for ACLs";
            return Err(CLUSTER_AUTHORIZATION_FAILED.because(why));
        }
        if self.operation == ALL {
            // So an ACL that was created as `All` is found as that.
            let has_all = |acl: &&Acl| {
                let mut operations = PRIVILEGES.iter().filter(|(kind, ..)| *kind == acl.kind);
                operations.all(|&(_, operation, _)| all.contains(&Acl { operation, ..Acl::clone(acl) }))
            };
            let whole =
                Vec::from_iter(all.iter().filter(has_all).map(|acl| Acl { operation: ALL, ..acl.clone() }));
            all.extend(whole);
        }
        let found = Vec::from_iter(all.into_iter().filter(|acl| self.matches(acl)));
        let bytes = found.iter().map(|acl| ACL_BYTES + 2 * acl.name.len()).sum();
        call.charge(bytes).map(|()| found).map_err(|why| TIMED_OUT.because(why))
    }
}

pub(crate) async fn describe(
    call: &Call,
    request: DescribeAclsRequest,
) -> std::result::Result<DescribeAclsResponse, Fatal> {
    let found = filter!(request).apply(call).await;
    let (error_code, error_message) = (call.code(&found, TIMED_OUT), why(&found));
    let described = |Acl { user, operation, .. }: &Acl| {
        let (principal, host) = (text(format!("{USER}{user}")), text(EVERY));
        message!(AclDescription { principal, host, operation: *operation, permission_type: ALLOW })
    };
    let resource = |acls: &[Acl]| {
        message!(DescribeAclsResource {
            resource_type: acls[0].kind,
            resource_name: text(&acls[0].name),
            pattern_type: LITERAL,
            acls: acls.iter().map(described).collect(),
        })
    };
    let found = found.unwrap_or_default();
    let resources = found.chunk_by(|a, b| (a.kind, &a.name) == (b.kind, &b.name)).map(resource).collect();
    Ok(message!(DescribeAclsResponse { error_code, error_message, resources }))
}

/// Grants or revokes, and checks the outcome: SQL only warns if the role may not pass a privilege on.
async fn change(call: &Call, acl: &Acl, revoke: bool) -> Result<()> {
    let is_meant = |(kind, operation, _): &&(i8, i8, &str)| {
        *kind == acl.kind && [ALL, *operation].contains(&acl.operation)
    };
    let meant = Vec::from_iter(PRIVILEGES.iter().filter(is_meant));
    let object = match acl.kind {
        _ if meant.is_empty() => {
            let why = "an ACL allows Read, Write, Delete or All of a topic, Read of a group, or Write of a transactional id";
            return Err(Code::INVALID_REQUEST.because(why));
        }
        TOPIC => ObjectRef::Named(ObjectKind::Table, Name::qualified(TOPICS, &*acl.name)),
        GROUP => ObjectRef::Named(ObjectKind::ConsumerGroup, Name::bare(&*acl.name)),
        _ => ObjectRef::Named(ObjectKind::TransactionalId, Name::bare(&*acl.name)),
    };
    let grant = Grant {
        revoke,
        option: false,
        membership: Default::default(),
        what: meant.iter().map(|(.., name)| (name.to_string(), Vec::new())).collect(),
        grantees: vec![Role::Named(if acl.user == EVERY { "public".into() } else { acl.user.clone() })],
        by: None,
        cascade: false,
    };
    let done =
        define(call, Ddl::Access(Access::Privileges(grant, GrantObjects::Named(vec![object]))), false).await;
    let denied = || {
        CLUSTER_AUTHORIZATION_FAILED
            .because("this role may not pass the privilege on, or another role has granted it")
    };
    done.map_err(|error| {
        if error.code() == Some(crate::call::TOPIC_AUTHORIZATION_FAILED) { denied() } else { error }
    })?;
    let now = all(call, acl.kind, Some(&acl.name)).await?;
    let has = |operation| now.contains(&Acl { operation, ..acl.clone() });
    let is_done = meant.iter().all(|(_, operation, _)| (has(*operation) || has(ALL)) != revoke);
    if is_done { Ok(()) } else { Err(denied()) }
}

/// Kafka's tools ask for these beside `Read` and `Write`. Any privilege shows a resource, and that exists already.
fn is_implied(operation: i8) -> bool {
    [DESCRIBE, CREATE].contains(&operation)
}

/// `granted`: what the request has given so far, by resource and role.
async fn add(call: &Call, acl: Acl, granted: &mut BTreeSet<Acl>) -> Result<()> {
    let pair = Acl { operation: ANY, ..acl.clone() };
    if !is_implied(acl.operation) {
        return change(call, &acl, false).await.map(|()| _ = granted.insert(pair));
    }
    let why = "Describe and Create come only with another operation on the resource, in the same request";
    if granted.contains(&pair) { Ok(()) } else { Err(Code::INVALID_REQUEST.because(why)) }
}

async fn remove(call: &Call, acl: &Acl) -> Result<()> {
    if acl.operation == ALL && all(call, acl.kind, Some(&acl.name)).await?.contains(acl) {
        return Err(Code::INVALID_REQUEST.because("this is the owner; change it with OWNER TO"));
    }
    change(call, acl, true).await
}

fn acl_of(asked: &AclCreation) -> Result<Acl> {
    let user = asked.principal.strip_prefix(USER).filter(|user| *user != "public");
    let is_plain = (asked.resource_pattern_type, asked.permission_type) == (LITERAL, ALLOW)
        && asked.host.as_str() == EVERY
        && asked.resource_name.as_str() != EVERY;
    let acl = |user: &str| Acl {
        kind: asked.resource_type,
        name: asked.resource_name.to_string(),
        user: user.to_owned(),
        operation: asked.operation,
    };
    let why =
        "an ACL is a grant: it allows User:ROLE or User:* to use one resource by its name, from all hosts";
    user.filter(|_| is_plain).map(acl).ok_or_else(|| Code::INVALID_REQUEST.because(why))
}

pub(crate) async fn create(
    call: &Call,
    request: CreateAclsRequest,
) -> std::result::Result<CreateAclsResponse, Fatal> {
    call.charge(ACL_BYTES * request.creations.len())?;
    let mut results = vec![create_acls_response::AclCreationResult::default(); request.creations.len()];
    let mut steps = Vec::from_iter(request.creations.iter().zip(&mut results));
    let mut granted = BTreeSet::new();
    steps.sort_by_key(|(asked, _)| is_implied(asked.operation));
    for (asked, result) in steps {
        let made = async { add(call, acl_of(asked)?, &mut granted).await }.await;
        (result.error_code, result.error_message) = (call.code(&made, TIMED_OUT), why(&made));
    }
    Ok(message!(CreateAclsResponse { results }))
}

pub(crate) async fn delete(
    call: &Call,
    request: DeleteAclsRequest,
) -> std::result::Result<DeleteAclsResponse, Fatal> {
    let mut filter_results = Vec::new();
    for asked in &request.filters {
        call.charge(ACL_BYTES)?;
        let (found, mut matching_acls) = (filter!(asked).apply(call).await, Vec::new());
        for acl in found.iter().flatten() {
            let deleted = remove(call, acl).await;
            matching_acls.push(message!(DeleteAclsMatchingAcl {
                error_code: call.code(&deleted, TIMED_OUT),
                error_message: why(&deleted),
                resource_type: acl.kind,
                resource_name: text(&acl.name),
                pattern_type: LITERAL,
                principal: text(format!("{USER}{}", acl.user)),
                host: text(EVERY),
                operation: acl.operation,
                permission_type: ALLOW,
            }));
        }
        let (error_code, error_message) = (call.code(&found, TIMED_OUT), why(&found));
        filter_results.push(message!(DeleteAclsFilterResult { error_code, error_message, matching_acls }));
    }
    Ok(message!(DeleteAclsResponse { filter_results }))
}
